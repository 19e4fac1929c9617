// Package slowqueries reports the slow queries of a database in the fleet's Patroni. That server's own log is shared
// by all databases and moves with the primary, so a host samples pg_stat_activity as the database's role instead.
package slowqueries

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// slow is how long a query must have run at a sample. One that takes this and sampleEvery is always seen.
	slow, sampleEvery = time.Second, time.Second
	// stuck is how long a query may run before it is reported although it has not ended.
	stuck = 30 * time.Second
	// retryEvery is how often a host tries to become the one that samples.
	retryEvery = 20 * time.Second
	// answerWithin ends a connection to a server that has lost its power.
	answerWithin = 10 * time.Second
)

// Watch reports the slow queries of the URL's database until ctx is done. Of all hosts that watch one database, only
// one reports at a time.
func Watch(ctx context.Context, url string, report func(text string)) {
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, retryEvery) {
		_ = watch(ctx, url, report) // A server that cannot be reached fails the backups, which report that.
	}
}

func watch(ctx context.Context, url string, report func(text string)) error {
	login, err := pgurl.Parse(url)
	if err != nil {
		return err
	}
	config, err := pgx.ParseConfig(login.URL())
	if err != nil {
		return err
	}
	// A session in the database itself would keep a restore from renaming it.
	config.Database, config.ConnectTimeout = "postgres", answerWithin
	config.RuntimeParams["application_name"] = "forgeyard-slow-queries"
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	var isOurTurn bool
	limited, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	const lock = `SELECT pg_try_advisory_lock(hashtextextended('forgeyard-slow-queries ' || $1, 0))`
	if err := conn.QueryRow(limited, lock, login.Database()).Scan(&isOurTurn); err != nil || !isOurTurn {
		return err
	}
	for running := (queries{}); ; {
		now, err := sample(ctx, conn, login.Database())
		if err != nil {
			return err
		}
		running = running.advance(now, report)
		if err := backoff.Sleep(ctx, sampleEvery); err != nil {
			return err
		}
	}
}

// query is a slow query at the time of a sample.
type query struct {
	ID      string
	Lasted  time.Duration
	Blocked bool // it has been seen waiting for a lock
	Text    string
}

// sampleSQL leaves out the dumps and the restores, which are expected to take long.
const sampleSQL = `
SELECT pid || ' ' || query_start, clock_timestamp() - query_start, coalesce(wait_event_type = 'Lock', false), query
  FROM pg_stat_activity
 WHERE datname = $1 AND state = 'active' AND backend_type = 'client backend' AND application_name <> 'forgeyard'
   AND query_start < clock_timestamp() - $2::interval`

func sample(ctx context.Context, conn *pgx.Conn, database string) ([]query, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	rows, _ := conn.Query(ctx, sampleSQL, database, slow) // CollectRows returns the error.
	return pgx.CollectRows(rows, pgx.RowToStructByPos[query])
}

// queries holds the slow queries of the last sample, by their IDs.
type queries map[string]query

// advance reports the queries that have ended or become stuck since the last sample, and returns the new one.
func (before queries) advance(sampled []query, report func(text string)) queries {
	now := queries{}
	for _, q := range sampled {
		q.Blocked = q.Blocked || before[q.ID].Blocked
		if q.Lasted >= stuck && before[q.ID].Lasted < stuck {
			report(q.describe("still runs after"))
		}
		now[q.ID] = q
	}
	for id, q := range before {
		if _, runs := now[id]; !runs {
			report(q.describe("took at least"))
		}
	}
	return now
}

func (q query) describe(verb string) string {
	lock := ""
	if q.Blocked {
		lock = ", waiting for a lock"
	}
	text := strings.Join(strings.Fields(q.Text), " ")
	return fmt.Sprintf("a slow query %s %s%s: %s", verb, q.Lasted.Round(100*time.Millisecond), lock, text)
}
