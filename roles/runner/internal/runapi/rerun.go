// This file creates a rerun of a finished run, which reuses the results of the jobs that it does not repeat.

package runapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// errRerun (FY-RUN-008) means that the run cannot be repeated as requested.
var errRerun = &access.Fault{
	Status: http.StatusConflict, Code: "FY-RUN-008", Message: "the run cannot be repeated",
	Hint: "see its state and its jobs with: forgeyard run show",
}

// buildCaller is the prefix of the submitter's name in a run that a build has created.
const buildCaller = "repository:"

func (a *API) rerunRoute() access.Route {
	return access.Route{
		Method: http.MethodPost, Pattern: "/v1/runs/{id}/rerun", Permission: access.RunSubmit, Activity: access.Write, Handler: access.HandlerFunc(a.rerun),
		Doc: &access.Doc{
			Summary: "Repeat a finished run, or some of its jobs, as a new run", Parameters: []access.Parameter{
				access.Header(IdempotencyHeader, "A repeated request with this key returns the first rerun."),
			},
			Request: access.JSONOf[model.RerunRequest](), Response: access.JSONOf[model.RunDocument](),
		},
	}
}

func (a *API) rerun(w http.ResponseWriter, r *http.Request) error {
	req := request{key: r.Header.Get(IdempotencyHeader), rerun: model.Rerun{Of: r.PathValue("id")}}
	if err := optionalJSON(w, r, &req.rerun.RerunRequest); err != nil {
		return err
	}
	if err := req.rerun.Validate(); err != nil {
		return access.ErrBadRequest.Because("%v", err)
	}
	spec, by, err := a.storedSpec(r.Context(), req.rerun.Of)
	if err != nil {
		return err
	}
	// A run that belongs to a build must be repeated by rerunning the build. Otherwise it would lack the
	// repository's permissions and agent pool, and would post no commit statuses.
	if strings.HasPrefix(by, buildCaller) {
		return errRerun.Because("run %s belongs to build %s", req.rerun.Of, spec.Name).Hinted("repeat the build: forgeyard build rerun %s", spec.Name)
	}
	req.spec = spec.Normalized()
	id, created, err := a.submitOnce(r.Context(), store.FenceIn(r.Context()), req)
	return a.answer(w, r, id, created, req.spec, err)
}

const storedJobsSQL = `
SELECT name, steps, env, labels, needs, after, outputs, priority, timeout_ms, attempt_limit, retries, coalesce(condition, ''), allow_failure
  FROM forge.jobs WHERE run_id = $1 ORDER BY seq`

// storedSpec returns a run's stored specification and the name of its submitter. The specification
// includes any changes that the admission policy made.
func (a *API) storedSpec(ctx context.Context, id string) (spec model.RunSpec, by string, err error) {
	if _, err := ulid.ParseStrict(id); err != nil {
		return spec, "", access.ErrNoRun.Because("no run %.64q", id)
	}
	var runs []model.Run
	err = a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &runs, func(row pgx.CollectableRow) (model.Run, error) { return scanRun(row) }, runSQL, id)
		query.Rows(b, &spec.Jobs, scanJobSpec, storedJobsSQL, id)
	})
	switch {
	case err != nil:
		return spec, "", fmt.Errorf("read run %s: %w", id, err)
	case len(runs) == 0 || len(spec.Jobs) == 0:
		return spec, "", access.ErrNoRun.Because("no run %q", id)
	case runs[0].State == model.RunRunning:
		return spec, "", errRerun.Because("run %s has not finished", id).Hinted("wait for it, or cancel it first: forgeyard run cancel %s", id)
	}
	spec.Name, spec.Queue, spec.Source, spec.Concurrency = runs[0].Name, runs[0].Queue, runs[0].Source, runs[0].Concurrency
	return spec, runs[0].SubmittedBy, nil
}

func scanJobSpec(row pgx.CollectableRow) (j model.JobSpec, err error) {
	var timeout int64
	err = row.Scan(&j.Name, &j.Steps, &j.Env, &j.Labels, &j.Needs, &j.After, &j.Outputs, &j.Priority,
		&timeout, &j.AttemptLimit, &j.Retries, &j.When, &j.AllowFailure)
	var x model.Extras
	j.Env, x = model.SplitExtras(j.Env)
	j.Secrets, j.Cache, j.Image, j.Services, j.Timeout = x.Secrets, x.Caches, x.Image, x.Services, milliseconds(timeout)
	j.Labels, _ = model.SplitFeatures(j.Labels)
	after := setOf(j.After)
	j.Needs = slices.DeleteFunc(j.Needs, func(need string) bool { return after[need] })
	return j, err
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// result describes the outcome of one job in the run that is being rerun.
type result struct {
	Name  string
	State model.JobState
	Gone  bool // the retention policy has deleted one of the job's outputs
	// Exposed is true if the job ran without being restricted to trusted agents.
	Exposed bool
}

const resultsSQL = `
SELECT j.name, j.state, j.state = 'succeeded' AND jsonb_array_length(j.outputs) > (
         SELECT count(*) FROM forge.leases l JOIN forge.artifacts x ON x.lease_id = l.id WHERE l.job_id = j.id AND l.attempt = j.attempt),
       j.state IN ('succeeded', 'failed') AND '` + model.TrustedLabel + `' <> ALL (j.labels)
  FROM forge.jobs j WHERE j.run_id = $1`

// reusable returns the jobs whose results a rerun takes from the earlier run.
func (a *API) reusable(ctx context.Context, jobs []model.JobSpec, r model.Rerun) (map[string]bool, error) {
	if !r.Partial() {
		return nil, nil
	}
	var results []result
	if err := a.cfg.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &results, resultsSQL, r.Of) }); err != nil {
		return nil, fmt.Errorf("read run %s: %w", r.Of, err)
	}
	repeated, err := repeatedJobs(jobs, results, r)
	reused := map[string]bool{}
	for _, j := range jobs {
		reused[j.Name] = !repeated[j.Name]
	}
	return reused, err
}

// repeatedJobs selects the jobs to rerun: the requested jobs, the jobs without a usable result, and all of their dependents.
func repeatedJobs(jobs []model.JobSpec, results []result, r model.Rerun) (map[string]bool, error) {
	earlier, waits := map[string]result{}, map[string][]string{}
	for _, x := range results {
		earlier[x.Name] = x
	}
	for _, j := range jobs {
		waits[j.Name] = j.Waits()
	}
	asked := map[string]bool{}
	var ask func(name string)
	ask = func(name string) {
		if asked[name] {
			return
		}
		asked[name] = true
		// To rerun a skipped or cancelled job, also rerun its dependencies that did not succeed.
		stopped := earlier[name].State == model.JobSkipped || earlier[name].State == model.JobCancelled
		for _, need := range waits[name] {
			if stopped && earlier[need].State != model.JobSucceeded {
				ask(need)
			}
		}
	}
	for _, name := range r.Jobs {
		found := false
		for _, j := range jobs {
			if model.InMatrix(j.Name, name) {
				ask(j.Name)
				found = true
			}
		}
		if !found {
			return nil, errRerun.Because("run %s has no job %q", r.Of, name).Hinted("see its jobs: forgeyard run show %s", r.Of)
		}
	}
	for _, j := range jobs {
		if state := earlier[j.Name].State; r.Failed && (state == model.JobFailed || state == model.JobCancelled) {
			ask(j.Name)
		}
	}
	if len(asked) == 0 && len(results) > 0 {
		return nil, errRerun.Because("no job of run %s failed or was cancelled", r.Of).Hinted("name the jobs to repeat with --job, or repeat all of them")
	}
	for _, j := range jobs {
		// Rerun a job if its output is gone. Also rerun it if it now needs a trusted agent but ran on an
		// untrusted one, because its output cannot be trusted.
		if x := earlier[j.Name]; x.Gone || x.Exposed && slices.Contains(j.Labels, model.TrustedLabel) || !cmp.Or(x.State, model.JobBlocked).Ended() {
			ask(j.Name)
		}
	}
	return model.WithDependents(jobs, asked), nil
}
