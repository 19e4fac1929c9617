// This file defines the console's actions on runs, builds, agents, releases and environments. Each confirmation page shows what the API says would happen.

package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func workActions() map[string]action {
	return map[string]action{
		"cancel-run": cancelRun, "rerun-run": rerunRun, "start-build": startBuild, "rerun-build": rerunBuild,
		"cancel-build": changeBuild("Cancel %s?", "Its running jobs are stopped, and it releases nothing.", (*client.Client).CancelBuild),
		"approve-build": changeBuild("Build %s?", "This commit of a fork then runs on the agents of the fork pool. Read it first.",
			(*client.Client).ApproveBuild),
		"drain-agent":   changeAgent("Drain %s?", "It finishes its jobs and gets no new one.", (*client.Client).DrainAgent),
		"undrain-agent": changeAgent("Undrain %s?", "It gets jobs again.", (*client.Client).UndrainAgent),
		"release-agent": changeAgent("End the quarantine of %s?", "It gets jobs again.", (*client.Client).ReleaseAgent),
		"approve":       approve, "reject": reject, "promote": promote, "rollback-channel": rollBackChannel,
		"deploy": rollOut(service.Deploy), "rollback": rollOut(service.Rollback), "abort": abortRollout, "run-task": runTask, "set-secret": setSecret,
		"restart": restartOrStop(service.Restart), "stop": restartOrStop(service.Stop), "cancel-task": cancelTask,
		"begin-maintenance": beginSiteMaintenance, "end-maintenance": endSiteMaintenance,
		"set-variable": changeVariable(false), "unset-variable": changeVariable(true),
		"undo": runUndo, "cancel-undo": cancelUndo,
	}
}

func pagePath(collection string, names ...string) string {
	path := "/console/" + collection
	for _, name := range names {
		for part := range strings.SplitSeq(name, "/") {
			path += "/" + url.PathEscape(part)
		}
	}
	return path
}

func cancelRun(v *visit, q *question, confirmed bool) *access.Problem {
	id, job := q.Fields.Get("run"), q.Fields.Get("job")
	q.Back = pagePath("runs", id)
	if job != "" {
		q.Back += "?job=" + url.QueryEscape(job)
	}
	if confirmed {
		_, err := v.console.api.CancelRun(v.request.Context(), id, model.CancelRequest{Job: job, Reason: q.Fields.Get("reason")})
		return problemOf(err)
	}
	run, err := v.console.api.Run(v.request.Context(), id)
	q.Title, q.Reason = "Cancel the run "+run.Name+"?", true
	q.Lines = []string{fmt.Sprintf("%d of its %d jobs have not ended, and %d of those run.", run.Counts.Open(), run.Counts.Total(), run.Counts.Leased)}
	if job != "" {
		q.Title, q.Lines = "Cancel the job "+job+" of "+run.Name+"?", []string{"The jobs that need its success are skipped."}
	}
	return problemOf(err)
}

func describeBuild(b source.Build) string {
	return fmt.Sprintf("%s at %s: %s", b.Ref.Short(), source.ShortCommit(b.Commit), b.Title)
}

func changeBuild(title, effect string, method func(*client.Client, context.Context, string) (source.Build, error)) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		call := (*client.Client).Build
		if confirmed {
			call = method
		}
		b, err := call(v.console.api, v.request.Context(), q.Fields.Get("build"))
		q.Back, q.Title, q.Lines = pagePath("builds", q.Fields.Get("build")), fmt.Sprintf(title, buildName(b)), []string{describeBuild(b), effect}
		return problemOf(err)
	}
}

// rerunRequest reads from the form which jobs to repeat, and describes the effect.
func (q *question) rerunRequest() (in model.RerunRequest, effect string) {
	const rest = ". The other jobs keep their results and outputs."
	switch job := q.Fields.Get("job"); {
	case job != "":
		return model.RerunRequest{Jobs: []string{job}}, "The job " + job + " is repeated, with those that wait for it" + rest
	case q.Fields.Get("failed") != "":
		return model.RerunRequest{Failed: true}, "The jobs that did not succeed are repeated, with those that wait for them" + rest
	}
	return in, "Every job is repeated."
}

func rerunBuild(v *visit, q *question, confirmed bool) *access.Problem {
	in, effect := q.rerunRequest()
	return changeBuild("Run %s again?", effect, func(c *client.Client, ctx context.Context, id string) (source.Build, error) {
		b, err := c.RerunBuild(ctx, q.key(), id, in)
		q.Next = pagePath("builds", b.ID)
		return b, err
	})(v, q, confirmed)
}

func rerunRun(v *visit, q *question, confirmed bool) *access.Problem {
	id := q.Fields.Get("run")
	in, effect := q.rerunRequest()
	q.Back = pagePath("runs", id)
	if confirmed {
		run, err := v.console.api.RerunRun(v.request.Context(), q.key(), id, in)
		q.Next = pagePath("runs", run.ID)
		return problemOf(err)
	}
	run, err := v.console.api.Run(v.request.Context(), id)
	q.Title, q.Lines = "Run "+run.Name+" again?", []string{effect}
	return problemOf(err)
}

func startBuild(v *visit, q *question, confirmed bool) *access.Problem {
	in := source.StartRequest{Repository: q.Fields.Get("repository"), Ref: strings.TrimSpace(q.Fields.Get("ref"))}
	q.Back, q.Title = pagePath("repositories", in.Repository), fmt.Sprintf("Build %s of %s?", cmp.Or(in.Ref, "the default branch"), in.Repository)
	q.Lines = []string{"Its current commit is built, with the secrets and releases that the repository's rights give this ref."}
	if !confirmed {
		return nil
	}
	b, err := v.console.api.StartBuild(v.request.Context(), q.key(), in)
	q.Next = pagePath("builds", b.ID)
	return problemOf(err)
}

func changeAgent(title, effect string, method func(*client.Client, context.Context, string, model.AgentRequest) (model.AgentDocument, error)) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		id := q.Fields.Get("agent")
		q.Back = pagePath("agents", id)
		if confirmed {
			_, err := method(v.console.api, v.request.Context(), id, model.AgentRequest{})
			return problemOf(err)
		}
		a, err := v.console.api.Agent(v.request.Context(), id)
		q.Title, q.Lines = fmt.Sprintf(title, id), []string{fmt.Sprintf("It is %s, and %d of its %d slots are in use. %s", a.State, a.Held, a.Slots, effect)}
		return problemOf(err)
	}
}

// askPromotion fills in the confirmation page for a promotion. It lists the changes between the two
// versions, and the environments that will deploy the new one.
func (q *question) askPromotion(v *visit, project, channel, from, to string) {
	q.Changes = v.changes(project, from, to)
	for _, e := range v.followers(project, channel) {
		q.Lines = append(q.Lines, fmt.Sprintf("The environment %s follows this channel, and then deploys %s to %s.",
			e.Name, v.nameInProject(project, to), count(len(e.Hosts), "host")))
	}
}

func approve(v *visit, q *question, confirmed bool) *access.Problem {
	id := q.Fields.Get("promotion")
	q.Back = pagePath("promotions", id)
	if confirmed {
		_, err := v.console.api.ApprovePromotion(v.request.Context(), id)
		return problemOf(err)
	}
	p, err := v.console.api.Promotion(v.request.Context(), id)
	if err != nil {
		return problemOf(err)
	}
	q.Title = fmt.Sprintf("Approve %s %s for the channel %s?",
		p.Project, v.nameInProject(p.Project, p.Version), p.Channel)
	q.Lines = []string{
		fmt.Sprintf("Requested by %s. It has %d of %d approvals, and is published with the last one.", p.RequestedBy, len(p.ApprovedBy), p.ApprovalsNeeded),
	}
	if p.Gate != "" {
		q.Lines = append(q.Lines, "It also waits for "+p.Gate+".")
	}
	for _, o := range p.Outcomes {
		if text := strings.TrimSuffix(o.Environment+": "+outcomeText(o.Fate)+": "+o.Reason, ": "); o.Fate.Bad() {
			q.Warning = append(q.Warning, text)
		} else {
			q.List = append(q.List, text)
		}
	}
	q.askPromotion(v, p.Project, p.Channel, p.Previous, p.Version)
	return nil
}

func reject(v *visit, q *question, confirmed bool) *access.Problem {
	id := q.Fields.Get("promotion")
	q.Back = pagePath("promotions", id)
	if confirmed {
		_, err := v.console.api.RejectPromotion(v.request.Context(), id, release.RejectRequest{Reason: q.Fields.Get("reason")})
		return problemOf(err)
	}
	p, err := v.console.api.Promotion(v.request.Context(), id)
	rejected, kept := v.nameInProject(p.Project, p.Version), v.nameInProject(p.Project, p.Previous).String()
	q.Title, q.Reason = fmt.Sprintf("Reject %s %s for the channel %s?", p.Project, rejected, p.Channel), true
	q.Lines = []string{fmt.Sprintf("The promotion is cancelled, and the channel keeps %s.", cmp.Or(kept, "no release"))}
	return problemOf(err)
}

// askChannel fills in the confirmation page of a promotion or a rollback.
func (q *question) askChannel(v *visit, c release.Channel, version string) *access.Problem {
	if c.InFlight != "" {
		q.Back = pagePath("promotions", c.InFlight)
		return problemOf(release.ErrState.Because("the channel %s/%s has a promotion that has not finished", c.Project, c.Name).
			Hinted("wait for it, or reject it"))
	}
	now := cmp.Or(v.nameInProject(c.Project, c.Version).String(), "no release")
	q.Lines = []string{fmt.Sprintf("The channel has %s now, and needs %s.", now, count(c.Approvals, "approval"))}
	q.askPromotion(v, c.Project, c.Name, c.Version, version)
	return nil
}

func promote(v *visit, q *question, confirmed bool) *access.Problem {
	ctx, project, channel, version := v.request.Context(), q.Fields.Get("project"), q.Fields.Get("channel"), q.Fields.Get("version")
	q.Back = pagePath("releases", project, version)
	if confirmed {
		p, err := v.console.api.Promote(ctx, q.key(), project, channel, release.PromoteRequest{Version: version, Expect: new(q.Fields.Get("expect"))})
		q.Next = pagePath("promotions", p.ID)
		return problemOf(err)
	}
	h, err := v.console.api.Channel(ctx, project, channel, client.Page{Limit: 1})
	if err != nil {
		return problemOf(err)
	}
	q.Fields.Set("expect", h.Channel.Version)
	q.Title = fmt.Sprintf("Promote %s %s to the channel %s?", project, v.nameInProject(project, version), channel)
	return q.askChannel(v, h.Channel, version)
}

func rollBackChannel(v *visit, q *question, confirmed bool) *access.Problem {
	ctx, project, channel := v.request.Context(), q.Fields.Get("project"), q.Fields.Get("channel")
	q.Back = "/console/releases?channel=" + url.QueryEscape(project+"/"+channel)
	h, err := v.console.api.Channel(ctx, project, channel, client.Page{Limit: 1})
	if err != nil {
		return problemOf(err)
	}
	if problem := q.expect(confirmed, h.Channel.Version+" to "+h.RollbackTo); problem != nil {
		return problem
	}
	if confirmed {
		p, err := v.console.api.RollBackChannel(ctx, q.key(), project, channel)
		q.Next = pagePath("promotions", p.ID)
		return problemOf(err)
	}
	if h.RollbackTo == "" {
		return problemOf(release.ErrState.Because("the channel %s/%s has no earlier release to roll back to", project, channel))
	}
	q.Title = fmt.Sprintf("Roll the channel %s/%s back to %s?",
		project, channel, v.nameInProject(project, h.RollbackTo))
	return q.askChannel(v, h.Channel, h.RollbackTo)
}

// rollOut returns a console action that shows a rollout's plan, like `forgeyard env plan`, and asks
// for confirmation. After the confirmation, it starts the rollout only if the plan has not changed.
func rollOut(what service.Action) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		ctx, api, name := v.request.Context(), v.console.api, q.Fields.Get("environment")
		in := service.RolloutRequest{Version: q.Fields.Get("version"), DiscardUnkept: q.Fields.Has("discard")}
		q.Back = pagePath("environments", name)
		var plan service.Plan
		var err error
		if what == service.Rollback {
			plan, err = api.PlanRollback(ctx, name, in.Version)
			q.Title = fmt.Sprintf("Roll the environment %s back to %s?", name, v.versionName(name, plan.Version))
		} else {
			plan, err = api.PlanRollout(ctx, name, in)
			q.Title = fmt.Sprintf("Deploy %s to the environment %s?", v.versionName(name, plan.Version), name)
		}
		if err == nil && len(plan.Problems) > 0 {
			err = service.ErrState.Because("%s", strings.Join(plan.Problems, "; ")).Hinted("fix that, then try again")
		}
		if err != nil {
			return problemOf(err)
		}
		if problem := q.expect(confirmed, plan.LiveVersion+" to "+plan.Revision); problem != nil {
			return problem
		}
		if confirmed {
			_, err := api.RequestRollout(ctx, q.key(), name, what, in)
			return problemOf(err)
		}
		if description := v.describeVersion(name, plan.Version); description != "" {
			q.Lines = []string{"Release: " + description}
		}
		q.Lines = append(q.Lines, fmt.Sprintf("On %s: %s.", count(len(plan.Hosts), "host"), clip(strings.Join(plan.Hosts, ", "), 300)))
		for _, change := range plan.Changes {
			q.List = append(q.List, versionname.InProse(change, v.releasesOf(name)))
		}
		q.Undo = v.viewUndo(plan.Undo)
		if plan.Policy.Canary > 0 {
			q.Lines = append(q.Lines, "The canary has "+count(plan.Policy.Canary, "host")+".")
		}
		if len(plan.Absent) > 0 {
			q.Warning = []string{"Left out, because they are away: " + strings.Join(plan.Absent, ", ")}
		}
		if e := readAllowed(v, with(api.Environment, name)); e.Live != nil && e.Live.Revision != plan.Revision {
			q.askAboutUnkept(e)
		}
		project, _, _ := strings.Cut(name, "/")
		for _, o := range failuresOf(v.wholeRelease(project, plan.Version)) {
			q.Warning = append(q.Warning, strings.TrimSuffix(fmt.Sprintf("In the environment %s: %s: %s", o.Environment, outcomeText(o.Fate), o.Reason), ": "))
		}
		q.Changes = v.changes(project, plan.LiveVersion, plan.Version)
		return nil
	}
}

// restartOrStop acts only if the live rollout has not changed since the confirmation page was shown.
func restartOrStop(what service.Action) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		ctx, name := v.request.Context(), q.Fields.Get("environment")
		q.Back = pagePath("environments", name)
		e, err := v.console.api.Environment(ctx, name)
		if err == nil && !serves(e) {
			err = service.ErrState.Because("the environment %s runs nothing", name).Hinted("deploy a version to start it")
		}
		if err != nil {
			return problemOf(err)
		}
		if problem := q.expect(confirmed, e.Live.ID); problem != nil {
			return problem
		}
		if confirmed {
			in := service.RolloutRequest{DiscardUnkept: q.Fields.Has("discard")}
			_, err := v.console.api.RequestRollout(ctx, q.key(), name, what, in)
			return problemOf(err)
		}
		hosts, live := count(len(e.Hosts), "host"), v.versionName(name, e.Live.Version)
		if what == service.Stop {
			q.Title, q.Dangerous = fmt.Sprintf("Stop the environment %s?", name), true
			q.Warning = []string{fmt.Sprintf("%s stops on %s, and answers no request until you deploy a version again.",
				live, hosts) + " Its data stays."}
			return nil
		}
		q.Title = fmt.Sprintf("Restart the environment %s?", name)
		q.Lines = []string{
			fmt.Sprintf("New processes of %s replace the running ones on %s, as in a deployment.", live, hosts),
		}
		if len(e.NewerSecrets) > 0 {
			q.Lines = append(q.Lines, "They get the newer value of "+strings.Join(e.NewerSecrets, ", ")+".")
		}
		if e.Changed {
			q.Warning = []string{"A restart does not apply the changed settings. A deployment does."}
		}
		q.askAboutUnkept(e)
		return nil
	}
}

// askAboutUnkept warns of the files in an image's VOLUME, and needs a tick if they have changed.
func (q *question) askAboutUnkept(e service.Environment) {
	q.warnOfUnkept(e)
	if slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.UnkeptChanged }) {
		q.Choices = append(q.Choices, discardChoice(false))
	}
}

func discardChoice(checked bool) choice {
	const label = "Delete the files in the VOLUME that is not kept"
	return choice{Name: "discard", Label: label, Required: true, Checked: checked}
}

func (q *question) warnOfUnkept(e service.Environment) {
	if loss := unkeptLoss(e); loss != "" {
		q.Warning = append(q.Warning, loss)
	}
}

func abortRollout(v *visit, q *question, confirmed bool) *access.Problem {
	call := v.console.api.Rollout
	if confirmed {
		call = v.console.api.AbortRollout
	}
	r, err := call(v.request.Context(), q.Fields.Get("rollout"))
	q.Back = pagePath("environments", q.Fields.Get("environment"))
	what := cmp.Or(v.versionName(r.Environment, r.Version).String(), string(r.Action))
	q.Title = fmt.Sprintf("Abort the rollout of %s in the environment %s?", what, r.Environment)
	q.Lines = []string{"Every host that has switched goes back to what it served before."}
	return problemOf(err)
}
