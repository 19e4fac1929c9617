// The jobs of a run as the arrays of one INSERT.

package runapi

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// The jobs follow the run only if this transaction inserted it. They are inserted in the order of the
// specification, which so becomes the order of the queue. Arrays cost the server less than one JSON document.
const insertJobsSQL = `
INSERT INTO forge.jobs (id, run_id, queue, name, steps, env, outputs, labels, needs, unmet, state, needed, priority, timeout_ms, attempt_limit, retries, queued_at)
SELECT j.id, $1, $2, j.name, j.steps, coalesce(j.env, '{}'), coalesce(j.outputs, '[]'),
       CASE WHEN j.labels IS NULL THEN '{}' ELSE ARRAY(SELECT jsonb_array_elements_text(j.labels)) END,
       CASE WHEN j.needs IS NULL THEN '{}' ELSE ARRAY(SELECT jsonb_array_elements_text(j.needs)) END,
       coalesce(jsonb_array_length(j.needs), 0), CASE WHEN j.needs IS NULL THEN 'queued' ELSE 'blocked' END,
       j.needed, j.priority, j.timeout_ms, j.attempt_limit, j.retries, (SELECT coordination.clock())
  FROM (SELECT unnest($3::text[]) AS id, unnest($4::text[]) AS name, unnest($5::jsonb[]) AS steps, unnest($6::jsonb[]) AS env,
               unnest($7::jsonb[]) AS outputs, unnest($8::jsonb[]) AS labels, unnest($9::jsonb[]) AS needs, unnest($10::boolean[]) AS needed,
               unnest($11::integer[]) AS priority, unnest($12::integer[]) AS timeout_ms, unnest($13::integer[]) AS attempt_limit,
               unnest($14::integer[]) AS retries) j
 WHERE EXISTS (SELECT FROM forge.runs WHERE id = $1)`

// jobColumns has one element for each job in every slice.
type jobColumns struct {
	ids, names                                     []string
	steps, env, outputs, labels, needs             [][]byte // JSON; nil: empty
	needed                                         []bool
	priorities, timeoutsMS, attemptLimits, retries []int32
}

// columnsOf converts a valid, normalized specification.
func columnsOf(spec model.RunSpec, newID func() string) (c jobColumns, err error) {
	needed := map[string]bool{}
	for _, j := range spec.Jobs {
		for _, n := range j.Needs {
			needed[n] = true
		}
	}
	for _, j := range spec.Jobs {
		env, labels := j.Stored()
		c.ids, c.names, c.needed = append(c.ids, newID()), append(c.names, j.Name), append(c.needed, needed[j.Name])
		c.priorities, c.timeoutsMS = append(c.priorities, int32(j.Priority)), append(c.timeoutsMS, int32(time.Duration(j.Timeout).Milliseconds()))
		c.attemptLimits, c.retries = append(c.attemptLimits, int32(j.AttemptLimit)), append(c.retries, int32(j.Retries))
		if err := errors.Join(
			appendJSON(&c.steps, j.Steps, len(j.Steps)), appendJSON(&c.env, env, len(env)), appendJSON(&c.outputs, j.Outputs, len(j.Outputs)),
			appendJSON(&c.labels, labels, len(labels)), appendJSON(&c.needs, j.Needs, len(j.Needs)),
		); err != nil {
			return c, err
		}
	}
	return c, nil
}

// appendJSON appends a collection of n elements, or nil if it has none.
func appendJSON[T any](column *[][]byte, collection T, n int) (err error) {
	var text []byte
	if n > 0 {
		text, err = json.Marshal(collection)
	}
	*column = append(*column, text)
	return err
}

func (c jobColumns) queueInsert(b *pgx.Batch, run, queue string) {
	b.Queue(insertJobsSQL, run, queue, c.ids, c.names, c.steps, c.env, c.outputs, c.labels, c.needs, c.needed,
		c.priorities, c.timeoutsMS, c.attemptLimits, c.retries)
}
