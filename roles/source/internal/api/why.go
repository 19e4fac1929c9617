// This file explains to a user why a push has not led to a running job. It goes through the steps from
// the forge to the job, and reports the first one that has not completed.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

type explanation struct{ model.Explanation }

func (e explanation) say(cause model.Cause, message, hint string) model.Explanation {
	e.Meta, e.Cause, e.Message, e.Hint = meta("Explanation"), cause, message, hint
	return e.Explanation
}

// stalled returns an explanation if the SourceCoordinator is not running. It returns false if the coordinator is working.
func (a API) stalled(e explanation) (model.Explanation, bool) {
	switch view := a.View(); {
	case access.Write.BlockedBy(view.Maintenance):
		return e.say(model.CauseMaintenance, "the cluster is in maintenance: "+view.Maintenance.String(), "see: forgeyard cluster status"), true
	case view.Role(fsm.SourceCoordinator).Vacant():
		return e.say(model.CauseNoOwner, "no daemon owns the SourceCoordinator", "see: forgeyard cluster why role/SourceCoordinator"), true
	}
	return model.Explanation{}, false
}

// storedRef is a ref as the coordinator has last seen it, with its latest build.
type storedRef struct {
	Ref           model.Ref
	Commit, Build string
}

const storedRefsSQL = `
SELECT f.ref, f.commit, coalesce((SELECT b.id FROM forge.builds b
  WHERE (b.repository_id, b.ref, b.seq) = (f.repository_id, f.ref, f.seq) AND b.event <> 'schedule'
                                   ORDER BY b.number DESC LIMIT 1), '')
  FROM forge.repositories r JOIN forge.refs f ON f.repository_id = r.id
 WHERE r.name = $1 AND r.removed_at IS NULL AND f.ref = ANY ($2::text[]) ORDER BY array_position($2::text[], f.ref::text) LIMIT 1`

func (a API) whyRef(_ http.ResponseWriter, r *http.Request) (int, model.Explanation, error) {
	ctx, q := r.Context(), r.URL.Query()
	repo, err := a.repository(ctx, q.Get("repository"))
	if err != nil {
		return 0, model.Explanation{}, err
	}
	e, err := a.explainRef(ctx, repo, q.Get("ref"), q.Get("commit"))
	return http.StatusOK, e, err
}

// explainRef explains the state of a ref. It queries the forge directly, to distinguish a push that the coordinator has
// not seen yet from one that never happened.
func (a API) explainRef(ctx context.Context, repo model.Repository, name, commit string) (model.Explanation, error) {
	e := explanation{model.Explanation{Repository: repo.Name}}
	unreadable := func(why string) (model.Explanation, error) {
		return e.say(model.CauseFetchFails, fmt.Sprintf("%s cannot be read: %.600s", repo.Name, why), "see: forgeyard explain "+CodeUnreadable), nil
	}
	f := a.Forges[repo.Forge]
	if f == nil {
		return unreadable("this daemon has no forge " + repo.Forge)
	}
	atForge, err := a.listRefs(ctx, f, repo.Name)
	if err != nil {
		return unreadable(err.Error())
	}
	refs := refsNamed(cmp.Or(name, string(model.BranchRef(cmp.Or(atForge.DefaultBranch, repo.DefaultBranch)))))
	if i := slices.IndexFunc(refs, func(ref model.Ref) bool { return atForge.Commits[ref] != "" || ref.Pull() != 0 }); i >= 0 {
		refs = refs[i : i+1]
	}
	var rows []storedRef
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, storedRefsSQL, repo.Name, refs) }); err != nil {
		return e.Explanation, err
	}
	e.Ref, e.Unknown = refs[0], len(rows) == 0
	stored, short, pushed := append(rows, storedRef{})[0], e.Ref.Short(), atForge.Commits[e.Ref]
	if e.Ref.Pull() != 0 {
		// For a pull request, use the commit from the database. The refs fetched here omit pull requests, which only the coordinator lists.
		pushed = stored.Commit
	}
	switch stalled, isStalled := a.stalled(e); {
	case pushed == "" && e.Ref.Pull() == 0:
		return e.say(model.CauseNoRef, fmt.Sprintf("%s has no branch or tag %.200q", repo.URL, cmp.Or(name, atForge.DefaultBranch, "HEAD")),
			"push it, or check the remote that you push to"), nil
	case pushed != "" && !strings.HasPrefix(pushed, commit):
		return e.say(model.CauseNotPushed,
			fmt.Sprintf("%s is at %s, not at %s", short, model.ShortCommit(pushed), model.ShortCommit(commit)), "push your commit"), nil
	case pushed != "" && pushed == stored.Commit:
	case repo.Error != "":
		return unreadable(repo.Error)
	case isStalled:
		return stalled, nil
	default:
		return e.say(model.CauseNotSeen, notSeen(short, pushed, repo),
			fmt.Sprintf("the next poll comes within %s; see: forgeyard repo show %s", f.Poll, repo.Name)), nil
	}
	if stored.Build == "" {
		return e.say(model.CauseFirstScan,
			fmt.Sprintf("%s was at %s before the repository was added, or its build is past retention", short, model.ShortCommit(pushed)),
			fmt.Sprintf("push again, or run: forgeyard build start %s REF", repo.Name)), nil
	}
	if e.Explanation, err = a.explainBuild(ctx, stored.Build); err != nil || e.Cause != model.Cause(model.Filtered) {
		return e.Explanation, err
	}
	// The push was filtered out, perhaps because .forgeyard.yaml builds only pull requests. If a pull
	// request for this branch has a build, explain that build instead.
	var ofPull []string
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &ofPull, pullBuildSQL, stored.Build, e.Ref.Branch()) }); err != nil || len(ofPull) == 0 {
		return e.Explanation, err
	}
	return a.explainBuild(ctx, ofPull[0])
}

// pullBuildSQL selects the newest build of a pull request from branch $2, for the same commit as build $1.
const pullBuildSQL = `
SELECT p.id FROM forge.builds b JOIN forge.refs f ON f.repository_id = b.repository_id AND f.pull @> jsonb_build_object('branch', $2::text, 'fork', false)
  JOIN forge.builds p ON (p.repository_id, p.ref, p.commit) = (b.repository_id, f.ref, b.commit) WHERE b.id = $1 ORDER BY p.number DESC LIMIT 1`

func notSeen(short, pushed string, repo model.Repository) string {
	message := fmt.Sprintf("%s is at %s, which the fleet has not seen yet", short, model.ShortCommit(pushed))
	if pushed == "" {
		message = "the fleet knows of no open " + short
	}
	switch {
	case repo.NoWebhook != "":
		return message + "; it has no webhook: " + repo.NoWebhook
	case repo.HookedAt == nil:
		return message + "; no webhook has ever arrived, so check that the forge reaches api.public_url and trusts its certificate"
	}
	return message
}

func (a API) whyBuild(_ http.ResponseWriter, r *http.Request) (int, model.Explanation, error) {
	e, err := a.explainBuild(r.Context(), r.PathValue("id"))
	return http.StatusOK, e, err
}

func (a API) explainBuild(ctx context.Context, id string) (model.Explanation, error) {
	b, err := a.build(ctx, id)
	if err != nil {
		return model.Explanation{}, err
	}
	e, name := explanation{model.Explanation{Repository: b.Repository, Ref: b.Ref, Build: &b}}, fmt.Sprintf("%s#%d", b.Repository, b.Number)
	stalled, isStalled := a.stalled(e)
	r, isNotLive := notLive(b.Rollouts)
	switch {
	case b.State == model.Succeeded && isNotLive:
		message := fmt.Sprintf("the build has succeeded, but is not live in the environment %s: %s",
			r.Environment, cmp.Or(r.Reason, "its rollout has not finished"))
		return e.say(model.Cause(b.State), message, "see: forgeyard env status "+r.Environment), nil
	case b.State.Final():
		return e.say(model.Cause(b.State), cmp.Or(b.Reason, "the build has succeeded"), hintAfter(b, name)), nil
	case isStalled:
		return stalled, nil
	case b.State == model.Waiting && b.ApprovedBy == "":
		return e.say(model.CauseApproval, "the commit comes from a fork and waits for approval", "read the change, then: forgeyard build approve "+name), nil
	case b.State == model.Releasing && access.Promotion.BlockedBy(a.View().Maintenance):
		return e.say(model.CauseMaintenance, "maintenance forbids its promotion", "see: forgeyard cluster status"), nil
	case b.State == model.Releasing:
		return a.explainRelease(ctx, e)
	case b.State != model.Running:
		return e.say(model.CauseInProgress, cmp.Or(b.Reason, "the build is "+string(b.State)), ""), nil
	}
	reason, noAgent, err := a.WhyWaiting(ctx, b.Run)
	if noAgent {
		return e.say(model.CauseNoAgent, reason, "see: forgeyard run why "+b.Run), err
	}
	return e.say(model.CauseInProgress, cmp.Or(reason, "its jobs are running"), "follow them: forgeyard run logs -f "+b.Run), err
}

// promotionAheadSQL selects the unfinished promotion of the channel to which a build's next release goes.
const promotionAheadSQL = `
SELECT p.id
  FROM forge.builds b, LATERAL (SELECT b.plan->'releases'->jsonb_array_length(b.releases) AS spec) next
  JOIN forge.promotions p ON (p.project, p.channel) = (spec->>'project', spec->>'promote')
 WHERE b.id = $1 AND p.state IN ('Pending', 'Approved', 'Promoting')`

// explainRelease explains a build that is releasing, and names the promotion that it waits for.
func (a API) explainRelease(ctx context.Context, e explanation) (model.Explanation, error) {
	var ahead []string
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &ahead, promotionAheadSQL, e.Build.ID) })
	if len(ahead) == 0 || e.Build.Reason == "" {
		return e.say(model.CauseInProgress, cmp.Or(e.Build.Reason, "the build is releasing"), ""), err
	}
	e.Promotion = ahead[0]
	return e.say(model.CauseInProgress, e.Build.Reason, "see: forgeyard release show "+e.Promotion), err
}

// notLive returns a rollout that has failed, or else one that has not yet made the build's release live.
func notLive(rollouts []model.Rollout) (model.Rollout, bool) {
	i := slices.IndexFunc(rollouts, func(r model.Rollout) bool { return r.Fate.Bad() })
	if i < 0 {
		i = slices.IndexFunc(rollouts, func(r model.Rollout) bool {
			return r.Fate == service.FateDeploying || r.Fate == service.FateNone && (r.Expected || r.Reason != "")
		})
	}
	if i < 0 {
		return model.Rollout{}, false
	}
	return rollouts[i], true
}

func hintAfter(b model.Build, name string) string {
	switch {
	case b.State == model.Invalid, b.State == model.NoFile, b.State == model.Filtered:
		return "in a checkout, see what a commit gets: forgeyard build check"
	case b.State == model.Succeeded:
		return ""
	case b.State == model.Failed && b.Run != "":
		return "see: forgeyard run logs " + b.Run
	}
	return "build it again: forgeyard build rerun " + name
}
