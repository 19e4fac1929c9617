// This file starts a build: it resolves the build file into a plan, packs the tree, and submits the run.

package coordinator

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

// commitGrace is how long a build retries if the forge answers but does not have its commit. A pull request's ref can lag behind the forge's API.
const commitGrace = time.Minute

// submoduleGrace is how long transient failures to fetch a submodule are retried.
const submoduleGrace = 10 * time.Minute

var errSubmodule = errors.New("it cannot be fetched; check that it exists and that the forge's credential may read it")

// givesUp reports whether a build should fail because its commit or a submodule still cannot be
// fetched. It compares the build's age with a grace period.
func givesUp(err error, age time.Duration) bool {
	if errors.Is(err, errSubmodule) && !git.Refused(err) && !errors.Is(err, git.ErrNoCommit) {
		return age > submoduleGrace
	}
	return age > commitGrace && (errors.Is(err, git.ErrNoCommit) || errors.Is(err, errSubmodule))
}

// errInOrder pauses the start of a build that has a concurrency group, so that builds enter the group
// in order. The coordinator's build loop decides when to resume the build.
var errInOrder = errors.New("the build is waiting for its turn to enter its concurrency group")

func (c *Coordinator) start(ctx, calls context.Context, g cluster.RoleGuard, b build) (err error) {
	if b.HasPlan { // An earlier attempt may already have submitted the run.
		if b.Run, err = c.findRun(ctx, b); err != nil {
			return err
		}
	}
	var warnings []string
	checked := b.Run == "" // If there is no run yet, the method submit checks the rights later.
	if b.Run == "" {
		b.Run, warnings, err = c.submit(ctx, calls, g, b)
		if errors.Is(err, errInOrder) {
			return nil
		} else if givesUp(err, b.Age) {
			return &ending{model.Failed, err.Error()}
		} else if err != nil {
			return err
		}
		c.At(Submitted)
	}
	exposure, err := c.exposureWarnings(ctx, g, b)
	if err != nil {
		return err
	}
	warnings = append(warnings, exposure...)
	return c.write(ctx, g, func(q *pgx.Batch) {
		q.Queue(`UPDATE forge.builds SET run_id = $2, warnings = warnings || $3::text[] WHERE id = $1`, b.ID, b.Run, storable(warnings))
		queueState(q, b, model.Running, "")
		if checked {
			queueChecked(q, b)
		}
	})
}

// storable sanitises text that quotes a repository's content, so that PostgreSQL accepts it.
func storable(texts []string) []string {
	out := make([]string, len(texts))
	for i, t := range texts {
		out[i] = store.Text(t, maxReason)
	}
	return out
}

// findRun returns the run that was submitted for the build; "" if there is none.
func (c *Coordinator) findRun(ctx context.Context, b build) (run string, err error) {
	err = c.Store.Batch(ctx, func(q *pgx.Batch) {
		query.Row(q, &run, `SELECT coalesce((SELECT id FROM forge.runs WHERE submitted_by = $1 AND idempotency_key = $2), '')`, callerMeans+":"+b.Name, b.key())
	})
	return run, err
}

func (c *Coordinator) submit(ctx, calls context.Context, g cluster.RoleGuard, b build) (run string, warnings []string, err error) {
	if c.Sources.Store == nil {
		return "", nil, runner.ErrNoArtifactStore
	}
	f, err := c.forgeOf(b.repository())
	if err != nil {
		return "", nil, err
	}
	remote, err := c.remoteOf(calls, f, b.Name)
	if err != nil {
		return "", nil, err
	}
	commit, err := c.Git.Mirror(b.RepositoryID, "").Commit(calls, remote, b.Commit, b.Ref.Pull())
	if err != nil {
		return "", nil, err
	}
	var plan model.Plan
	if b.HasPlan {
		plan, _, err = c.storedPlan(ctx, g, b)
	} else if plan, err = c.resolve(ctx, calls, g, b, commit); err == nil && plan.Run.Concurrency != nil {
		err = errInOrder
	}
	if err == nil {
		err = c.awaitIdentity(ctx, calls, g, f, b, plan)
	}
	if err != nil {
		return "", nil, err
	}
	source, warnings, err := c.pack(ctx, calls, g, b, f, commit, plan)
	if err != nil {
		return "", nil, endIfPermanent(err, model.Failed, "the commit cannot be a job's source")
	}
	c.At(Packed)
	if err := c.checkRightsNow(ctx, g, &b, plan); err != nil {
		return "", nil, err
	}
	if err := calls.Err(); err != nil {
		return "", nil, err
	}
	plan.Run.Source = source.String()
	run, err = c.Others.SubmitRun(b.repository().as(ctx), g, plan.Run, b.key(), plan.Confinement, b.Rerun, protectionOf(plan, b.Rights))
	switch {
	// A previous coordinator has already submitted this run under the same idempotency key. Its request
	// differed from this one, because its Forgeyard version packed the source archive differently.
	case errors.Is(err, runner.ErrKeyReused):
		run, err = c.findRun(ctx, b)
	case errors.Is(err, runner.ErrSourceMissing):
	default:
		err = endIfPermanent(err, model.Declined, "its run was refused")
	}
	return run, warnings, err
}

// endIfPermanent converts a permanent refusal to an *ending, which finishes the build. It returns other errors
// unchanged.
func endIfPermanent(err error, state model.State, what string) error {
	var fault *access.Fault
	if !errors.As(err, &fault) || fault.Status >= http.StatusInternalServerError ||
		fault.Status == http.StatusTooManyRequests || errors.Is(err, access.ErrMaintenance) {
		return err
	}
	reason := fmt.Sprintf("%s: %s (%s)", what, fault.Message, fault.Code)
	if fault.Hint != "" {
		reason += "; " + fault.Hint
	}
	return &ending{state, reason}
}

func (c *Coordinator) storedPlan(ctx context.Context, g cluster.RoleGuard, b build) (plan model.Plan, made []model.Release, err error) {
	err = c.fenced(ctx, g, func(q *pgx.Batch) {
		q.Queue(`SELECT plan, releases FROM forge.builds WHERE id = $1`, b.ID).QueryRow(func(row pgx.Row) error { return row.Scan(&plan, &made) })
	})
	return plan, made, err
}

// readFile reads a commit's build file. If the file is missing or invalid, or has made daemons exit, the error is an
// *ending, which finishes the build.
func (c *Coordinator) readFile(ctx, calls context.Context, g cluster.RoleGuard, commit git.Commit) (model.File, error) {
	name, text, err := commit.ReadFile(calls, model.FileNames(), ron.MaxSize)
	switch {
	case err != nil:
		return model.File{}, err
	case name == "":
		return model.File{}, &ending{model.NoFile, "the commit has no " + model.FileNames()[0]}
	}
	var file model.File
	var invalid error
	err = c.reader.Do(ctx, g, name, text, func() {
		c.At(Reading)
		file, invalid = c.ReadFile(name, bytes.NewReader(text))
	})
	switch {
	case err != nil:
		return model.File{}, endIfPermanent(err, model.Failed, "its file is refused")
	case invalid != nil:
		return model.File{}, &ending{model.Invalid, invalid.Error()}
	}
	return file, nil
}

// resolve computes the build's plan, and stores it together with the pending commit statuses. Retries use the stored plan.
func (c *Coordinator) resolve(ctx, calls context.Context, g cluster.RoleGuard, b build, commit git.Commit) (model.Plan, error) {
	plan, warnings, err := c.plan(ctx, calls, g, b, commit)
	if end := (*ending)(nil); err != nil && !errors.As(err, &end) {
		return plan, err
	}
	c.At(Resolved)
	stored := c.write(ctx, g, func(q *pgx.Batch) {
		q.Queue(`UPDATE forge.builds SET title = $2, author = $3 WHERE id = $1`, b.ID,
			store.Text(commit.Subject, maxTitle), store.Text(commit.Author, maxTitle))
		if err != nil {
			return
		}
		q.Queue(`UPDATE forge.builds SET plan = $2, warnings = $3 WHERE id = $1`, b.ID, plan, storable(warnings))
		statuses := []status{b.summary(model.StatusPending, "running")}
		for _, j := range plan.Run.Jobs {
			statuses = append(statuses, b.jobStatus(j.Name, model.StatusPending, "waiting or running"))
		}
		c.queueStatuses(q, b, statuses...)
	})
	if stored != nil {
		return plan, stored
	}
	return plan, err
}

func (c *Coordinator) plan(ctx, calls context.Context, g cluster.RoleGuard, b build, commit git.Commit) (plan model.Plan, warnings []string, err error) {
	if b.Pull != nil && b.Pull.Fork && b.Rights.ForkPool == "" {
		return plan, nil, noForkPool
	}
	if marker := skipMarker.FindString(commit.Message); marker != "" && b.Event == model.PushEvent {
		return plan, nil, &ending{model.Filtered, "the commit's message says " + marker +
			"; build it all the same with: forgeyard build start " + b.Name + " " + shellword.Quote(b.Ref.Short())}
	}
	file, err := c.readFile(ctx, calls, g, commit)
	if err != nil {
		return plan, nil, err
	}
	change := model.Change{Event: b.Event, Ref: b.Ref}
	if b.Pull != nil {
		change.Target = b.Pull.Target
	}
	if file.UsesPaths() {
		if change.Paths, err = c.changedPaths(ctx, calls, g, b, commit); err != nil {
			return plan, nil, err
		}
	}
	selection := file.Select(change)
	if selection.Filtered != "" {
		return plan, nil, &ending{model.Filtered, strings.Join(append([]string{selection.Filtered}, file.Warnings()...), "; ")}
	}
	if err := model.CheckReleases(selection.Releases); err != nil {
		return plan, nil, &ending{model.Invalid, "release: " + err.Error()}
	}
	describe := b.Ref.Tag() // When building a tag, use the tag's name directly. `git describe` could return a different, annotated tag of the same commit.
	if describe == "" {
		if describe, err = commit.Describe(calls); err != nil {
			return plan, nil, err
		}
	}
	facts := model.Build{Repository: b.Name, Number: b.Number, Event: b.Event, Ref: b.Ref, Commit: b.Commit, PullRequest: b.Pull, Schedule: b.Schedule}
	plan, warnings = model.NewPlan(facts, store.Text(describe, maxTitle), file, selection, b.Rights, b.DefaultBranch)
	for _, j := range plan.Run.Jobs {
		if c.PublicURL != "" {
			j.Env["FORGEYARD_BUILD_URL"] = c.PublicURL + "/console/builds/" + b.ID
		}
	}
	if err := plan.Run.Validate(); err != nil {
		return plan, nil, &ending{model.Invalid, "with the build's variables and the repository's labels: " + err.Error()}
	}
	return plan, warnings, c.versionMovedTag(ctx, g, b, &plan)
}

// skipMarker matches markers such as [skip ci] in a commit message. A push to a branch with such a marker is not
// built. Pull requests and merge queues ignore the markers, so that nobody can pass a required check without testing.
var skipMarker = regexp.MustCompile(`(?i)\[(skip[ _-]ci|ci[ _-]skip|no ci|skip actions|actions skip)\]`)
