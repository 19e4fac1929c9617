// This file converts a run's jobs to the array parameters of one INSERT.

package runapi

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// insertJobsSQL inserts a run's jobs, but only if this transaction created the run. The jobs are queued in the
// order of the specification. They are passed as arrays, which PostgreSQL processes faster than one JSON document.
const insertJobsSQL = `
INSERT INTO forge.jobs (id, run_id, queue, name, steps, env, outputs, labels, needs, unmet, state, needed,
  priority, timeout_ms, attempt_limit, retries, queued_at,
                        condition, allow_failure, after, reuses, held)
SELECT j.id, $1, $2, j.name, j.steps, coalesce(j.env, '{}'), coalesce(j.outputs, '[]'),
       CASE WHEN j.labels IS NULL THEN '{}' ELSE ARRAY(SELECT jsonb_array_elements_text(j.labels)) END,
       CASE WHEN j.needs IS NULL THEN '{}' ELSE ARRAY(SELECT jsonb_array_elements_text(j.needs)) END,
       j.unmet, CASE WHEN j.unmet = 0 THEN 'queued' ELSE 'blocked' END,
       j.needed, j.priority, j.timeout_ms, j.attempt_limit, j.retries, (SELECT coordination.clock()),
       j.flow ->> 'condition', (j.flow ? 'allow_failure') IS TRUE,
         CASE WHEN j.flow ? 'after' THEN ARRAY(SELECT jsonb_array_elements_text(j.flow -> 'after')) END,
       j.flow ->> 'reuses', (j.flow ? 'held') IS TRUE
  FROM (SELECT unnest($3::text[]) AS id, unnest($4::text[]) AS name, unnest($5::jsonb[]) AS steps, unnest($6::jsonb[]) AS env,
               unnest($7::jsonb[]) AS outputs, unnest($8::jsonb[]) AS labels, unnest($9::jsonb[]) AS needs, unnest($10::boolean[]) AS needed,
               unnest($11::integer[]) AS priority, unnest($12::integer[]) AS timeout_ms, unnest($13::integer[]) AS attempt_limit,
               unnest($14::integer[]) AS retries, unnest($15::integer[]) AS unmet, unnest($16::jsonb[]) AS flow) j
 WHERE EXISTS (SELECT FROM forge.runs WHERE id = $1)`

// flow holds the columns that control when and whether a job runs. Most jobs leave them empty.
type flow struct {
	Condition    model.When `json:"condition,omitempty"`
	AllowFailure bool       `json:"allow_failure,omitempty"`
	After        []string   `json:"after,omitempty"`
	Reuses       string     `json:"reuses,omitempty"`
	Held         bool       `json:"held,omitempty"`
}

func (f flow) empty() bool {
	return f.Condition == "" && !f.AllowFailure && len(f.After) == 0 && f.Reuses == "" && !f.Held
}

// unmet returns the initial value of a job's column `unmet`, given its number of dependencies. The
// column counts what the job still waits for, and -1 means that the job can never run.
func (f flow) unmet(waits int) int32 {
	switch {
	case f.Reuses != "": // The job never runs, because this rerun reuses its result from the earlier run.
		return 1
	case f.Condition == model.OnFailure && waits == 0: // A job with `when: failure` and no dependencies can never run.
		return -1
	case f.Held:
		waits++
	}
	return int32(waits)
}

// jobColumns holds a run's jobs as one slice per database column, with one element for each job.
type jobColumns struct {
	ids, names                                            []string
	steps, env, outputs, labels, needs, flows             [][]byte // JSON; nil means empty
	needed                                                []bool
	priorities, timeoutsMS, attemptLimits, retries, unmet []int32
}

// columnsOf converts the jobs of spec to database columns. The spec must be valid and normalized.
func columnsOf(spec model.RunSpec, r request, newID func() string) (c jobColumns, err error) {
	needed := map[string]bool{}
	for _, j := range spec.Jobs {
		for _, n := range j.Waits() {
			needed[n] = true
		}
	}
	for _, j := range spec.Jobs {
		env, labels := j.Stored()
		waits, f := j.Waits(), flow{Condition: j.When, AllowFailure: j.AllowFailure, After: j.After, Held: spec.Concurrency != nil}
		if r.reused[j.Name] {
			f.Reuses, f.Held = r.rerun.Of, false
		}
		c.unmet = append(c.unmet, f.unmet(len(waits)))
		c.ids, c.names, c.needed = append(c.ids, newID()), append(c.names, j.Name), append(c.needed, needed[j.Name])
		c.priorities, c.timeoutsMS = append(c.priorities, int32(j.Priority)), append(c.timeoutsMS, int32(time.Duration(j.Timeout).Milliseconds()))
		c.attemptLimits, c.retries = append(c.attemptLimits, int32(j.AttemptLimit)), append(c.retries, int32(j.Retries))
		if err := errors.Join(
			appendJSON(&c.steps, j.Steps, len(j.Steps) == 0), appendJSON(&c.env, env, len(env) == 0), appendJSON(&c.outputs, j.Outputs, len(j.Outputs) == 0),
			appendJSON(&c.labels, labels, len(labels) == 0), appendJSON(&c.needs, waits, len(waits) == 0), appendJSON(&c.flows, f, f.empty()),
		); err != nil {
			return c, err
		}
	}
	return c, nil
}

// appendJSON appends a value, or nil if it is empty.
func appendJSON[T any](column *[][]byte, value T, empty bool) (err error) {
	var text []byte
	if !empty {
		text, err = json.Marshal(value)
	}
	*column = append(*column, text)
	return err
}

func (c jobColumns) queueInsert(b *pgx.Batch, run, queue string) {
	b.Queue(insertJobsSQL, run, queue, c.ids, c.names, c.steps, c.env, c.outputs, c.labels, c.needs, c.needed,
		c.priorities, c.timeoutsMS, c.attemptLimits, c.retries, c.unmet, c.flows)
}
