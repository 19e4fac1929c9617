// This file reads and writes the request counts of the last hour.

package record

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// RequestCount is a row of forge.request_counts.
type RequestCount struct {
	Environment      string
	Minute           time.Time
	Requests, Errors int64
	Seconds          float64
	Within           []int64
}

// RequestCountsSQL selects the RequestCount rows of the last 60 minutes, including the current one. Callers may append further AND conditions.
const RequestCountsSQL = `
SELECT environment, minute, requests, errors, seconds, within FROM forge.request_counts
 WHERE minute > (SELECT coordination.clock()) - interval '1 hour' AND minute <= (SELECT coordination.clock()) `

// ErringCountsSQL selects the request counts of only those environments that had errors. The counts of the others cannot affect their health.
const ErringCountsSQL = RequestCountsSQL + `AND environment IN (SELECT environment FROM forge.request_counts WHERE errors > 0) ORDER BY minute`

// addCountsSQL locks the rows in the same order on all daemons, so that the daemons cannot deadlock.
const addCountsSQL = `
INSERT INTO forge.request_counts AS c (environment, slot, minute, requests, errors, seconds, within)
SELECT e.name, extract(minute FROM now.minute AT TIME ZONE 'UTC'), now.minute, n.requests, coalesce(n.errors, 0), n.seconds, n.within
  FROM jsonb_each($1) given JOIN forge.environments e ON e.name = given.key AND NOT e.deleted,
       jsonb_to_record(given.value) AS n(requests bigint, errors bigint, seconds double precision, within bigint[]),
       (SELECT date_trunc('minute', coordination.clock()) AS minute) now
 ORDER BY e.name
ON CONFLICT (environment, slot) DO UPDATE SET minute = excluded.minute,
   requests = excluded.requests + CASE WHEN c.minute = excluded.minute THEN c.requests ELSE 0 END,
   errors = excluded.errors + CASE WHEN c.minute = excluded.minute THEN c.errors ELSE 0 END,
   seconds = excluded.seconds + CASE WHEN c.minute = excluded.minute THEN c.seconds ELSE 0 END,
   within = CASE WHEN c.minute <> excluded.minute THEN excluded.within
                 ELSE ARRAY(SELECT u.old + u.new FROM unnest(c.within, excluded.within) WITH ORDINALITY u (old, new, place) ORDER BY u.place) END`

// QueueRequestCounts queues a statement that adds each environment's request counts to its totals for
// the current minute. The statement fails after a short wait if another daemon has locked the rows.
func QueueRequestCounts(b *pgx.Batch, counts map[string]wire.Traffic) {
	b.Queue(`SELECT set_config('lock_timeout', '200ms', true)`)
	b.Queue(addCountsSQL, counts)
}

// LastHour sums up the counts of one environment, which are ordered by their minute. It returns nil if there were no HTTP requests.
func LastHour(counts []RequestCount, now time.Time) *model.Traffic {
	t := model.Traffic{Until: now.Truncate(time.Minute).Add(time.Minute).UTC()}
	bounds, seconds := wire.LatencyBounds(), 0.0
	within := make([]int64, len(bounds))
	for _, c := range counts {
		t.Requests, t.Errors, seconds = t.Requests+c.Requests, t.Errors+c.Errors, seconds+c.Seconds
		t.Minutes = append(t.Minutes, model.TrafficMinute{
			Start: c.Minute.UTC(), Requests: c.Requests, Errors: c.Errors,
			Mean: c.Seconds * 1000 / float64(max(1, c.Requests)),
		})
		for i := range min(len(within), len(c.Within)) {
			within[i] += c.Within[i]
		}
	}
	if t.Requests == 0 {
		return nil
	}
	percentile := func(percent int64) (millis float64) {
		var below int64
		for i, n := range within {
			if below += n; below*100 >= t.Requests*percent {
				return bounds[i] * 1000
			}
		}
		return 0
	}
	t.Mean, t.P50, t.P95 = seconds*1000/float64(t.Requests), percentile(50), percentile(95)
	return &t
}
