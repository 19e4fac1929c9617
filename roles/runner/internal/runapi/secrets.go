// This file decides which of a build's jobs need a trusted agent.

package runapi

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// trustFacts holds the facts that decide whether a build's jobs must run on a trusted agent.
type trustFacts struct {
	stored     []string   // the names of the repository's stored secrets
	anyTrusted bool       // at least one agent is trusted, even if it has never connected
	anyFiles   bool       // at least one untrusted agent has a directory of secret files
	agents     [][]string // the labels of each trusted agent in the build's pool, whether it is connected or not
}

const trustSQL = `
SELECT ARRAY(SELECT name FROM forge.secrets WHERE kind = 'repository' AND scope = $1 AND NOT removed), EXISTS (SELECT FROM forge.trusted_agents),
       EXISTS (SELECT FROM forge.agents WHERE $2 = ANY (labels) AND id NOT IN (SELECT agent_id FROM forge.trusted_agents)),
       (SELECT coalesce(jsonb_agg(a.labels), '[]') FROM forge.trusted_agents t JOIN forge.agents a ON a.id = t.agent_id
          LEFT JOIN forge.agent_pools p ON p.agent_id = a.id WHERE coalesce(p.pool, '') = $3)`

// withTrustLabels adds the labels that route jobs to trusted agents, if the run belongs to a build that may use
// secrets. The result is only for storage, and would not pass validation as a request.
func (a *API) withTrustLabels(ctx context.Context, r request, spec model.RunSpec) (model.RunSpec, error) {
	who := access.CallerOf(ctx)
	if string(who.Means)+":" != buildCaller || r.confinement.NoSecrets {
		return spec, nil
	}
	var f trustFacts
	err := a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(trustSQL, who.Name, model.FeatureSecrets, r.confinement.Pool).QueryRow(func(row pgx.Row) error {
			return row.Scan(&f.stored, &f.anyTrusted, &f.anyFiles, &f.agents)
		})
	})
	if err == nil {
		spec.Jobs = f.label(spec.Jobs, r.protection)
	}
	return spec, err
}

// label returns the jobs with extra labels, which route them to trusted agents or to agents with secret files.
func (f trustFacts) label(jobs []model.JobSpec, p model.Protection) []model.JobSpec {
	if len(f.stored) == 0 && !f.anyTrusted && !p.Require {
		return jobs
	}
	roots := slices.Clone(p.Released)
	for _, j := range jobs {
		if f.usesStored(j) {
			roots = append(roots, j.Name)
		}
	}
	protected := withInputs(jobs, roots)
	jobs = slices.Clone(jobs)
	for i, j := range jobs {
		labels := []string{model.SecretRightLabel}
		switch {
		case f.usesStored(j):
			labels = append(labels, model.TrustedLabel)
		case protected[j.Name] && (p.Require || p.Prefer && f.canRun(j)):
			labels = append(labels, model.TrustedLabel)
			if len(j.Secrets) > 0 {
				labels = append(labels, model.FeatureSecrets) // The job needs an agent that has secret files.
			}
		}
		jobs[i].Labels = slices.Concat(j.Labels, labels)
	}
	return jobs
}

// usesStored reports whether a job uses the fleet's stored secrets rather than secret files on an agent. Normally it does if one of its secrets
// is stored. But if a trusted agent exists and no agent has secret files, every job that names a secret does. Otherwise a job whose secrets are
// not stored yet would wait forever for an agent. If they are still missing when it starts, it fails with an error that says how to set them.
func (f trustFacts) usesStored(j model.JobSpec) bool {
	return slices.ContainsFunc(j.Secrets, func(name string) bool { return f.anyTrusted && !f.anyFiles || slices.Contains(f.stored, name) })
}

// canRun reports whether some trusted agent has all the labels and features that the job needs. It is meant for jobs that use no stored secrets.
func (f trustFacts) canRun(j model.JobSpec) bool {
	_, needed := j.Stored()
	if len(j.Secrets) > 0 {
		needed = append(needed, model.FeatureStoredSecrets) // A job on a trusted agent always requests stored secrets, so the agent must support that.
	}
	return slices.ContainsFunc(f.agents, func(has []string) bool {
		return !slices.ContainsFunc(needed, func(label string) bool { return !slices.Contains(has, label) })
	})
}

// withInputs returns the named jobs, plus every job whose outputs they receive, directly or indirectly. Dependencies
// without outputs are left out, because they only decide whether a job runs.
func withInputs(jobs []model.JobSpec, names []string) map[string]bool {
	byName, found := make(map[string]model.JobSpec, len(jobs)), map[string]bool{}
	for _, j := range jobs {
		byName[j.Name] = j
	}
	var add func(name string)
	add = func(name string) {
		if found[name] {
			return
		}
		found[name] = true
		for _, need := range byName[name].Needs {
			if len(byName[need].Outputs) > 0 {
				add(need)
			}
		}
	}
	for _, name := range names {
		add(name)
	}
	return found
}

// ExposedJobs returns the jobs of a run that should run on a trusted agent, but lack the label that
// enforces it. The parameter released names the jobs whose outputs go into a release; see model.Protection.
func (a *API) ExposedJobs(ctx context.Context, run string, released []string) (exposed []string, err error) {
	var jobs []model.JobSpec
	var trusted []string
	err = a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &jobs, scanJobSpec, storedJobsSQL, run)
		query.Column(b, &trusted, `SELECT name FROM forge.jobs WHERE run_id = $1 AND $2 = ANY (labels)`, run, model.TrustedLabel)
	})
	protected, safe := withInputs(jobs, slices.Concat(released, trusted)), setOf(trusted)
	for _, j := range jobs {
		if protected[j.Name] && !safe[j.Name] {
			exposed = append(exposed, j.Name)
		}
	}
	return exposed, err
}
