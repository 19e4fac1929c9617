// This file tests what a new scheduler epoch does when it starts: counting work, extending and expiring leases, and updating dispatches.

package scheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// The SQL statements that a new scheduler needs for its first leases are prepared in advance. Each of
// them must prepare successfully against the current schema, as the scheduler's database user.
func TestSchedulerStartupStatementsCanBePreparedInAdvance(t *testing.T) {
	p := newPlane(t, Config{})
	c, err := pgx.Connect(t.Context(), p.database.App)
	require.NoError(t, err)
	defer c.Close(t.Context())
	_, err = c.Exec(t.Context(), "SET plan_cache_mode = force_generic_plan")
	require.NoError(t, err)
	require.Contains(t, Statements(), leaseSQL)
	require.Contains(t, Statements(), scanSQL)
	for _, sql := range Statements() {
		lines, err := store.Plan(t.Context(), c, sql)
		require.NoError(t, err, sql)
		require.NotContains(t, strings.Join(lines, "\n"), "One-Time Filter: false", "a part is not planned: %s", sql)
	}
}

func TestRecoverCountsJobsLeasesDispatchesAndAgents(t *testing.T) {
	p := newPlane(t, Config{})
	old := p.lead()
	p.agent("a", 2)
	p.agent("b", 1)
	p.exec(`UPDATE forge.agents SET last_seen = coordination.clock() - interval '1 h' WHERE id = 'b'`)
	p.submit(5, nil)
	require.Equal(t, 2, p.batch(old))
	p.exec(`UPDATE forge.dispatch SET state = 'delivered', delivered_at = now() WHERE lease_id = (SELECT min(id::text)::uuid FROM forge.leases)`)

	p.exec(`UPDATE forge.leases SET accepted_at = coordination.clock() WHERE id = (SELECT min(id::text)::uuid FROM forge.leases)`)

	found, err := p.Recover(t.Context(), p.lead())
	require.NoError(t, err)
	for name, c := range map[string]struct{ got, want int }{
		"eligible": {found.Eligible, 3}, "leases": {found.Active, 2}, "reservations": {found.Reserved, 1}, "outbox": {found.Orders, 1}, "restamped": {found.Restamp, 1}, "runners": {found.Agents, 1},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, c.want, c.got) })
	}
	require.Contains(t, found.String(), "3 jobs queued, 2 leases active")
}

// A new scheduler must extend every active lease by exactly the time since the previous scheduler's
// last tick. It must do so only once, and must never shorten a lease.
func TestSchedulerExtendsLeasesByExactlyItsDowntime(t *testing.T) {
	p := newPlane(t, Config{})
	g := p.lead()
	p.agent("a", 3)
	p.submit(3, nil)
	require.Equal(t, 3, p.batch(g))
	p.complete(all[string](p, activeLeases)[2])
	p.exec(`UPDATE forge.leases SET expires_at = '2026-01-01 00:01:00Z' WHERE state = 'active'`)
	expires := func() []time.Time {
		return all[time.Time](p, `SELECT DISTINCT expires_at FROM forge.leases WHERE state = 'active'`)
	}
	start := time.Date(2026, 1, 1, 0, 1, 0, 0, time.UTC)
	at := p.stopClock
	p.exec(`SET session_replication_role = replica`) // Simulate the last tick of a leader that has died.
	p.exec(`UPDATE forge.tick SET at = '2026-01-01 00:00:00Z'`)
	p.exec(`SET session_replication_role = origin`)

	for _, c := range []struct {
		clock       string
		outage, sum time.Duration
	}{
		{"10.000001 s", 10*time.Second + time.Microsecond, 10*time.Second + time.Microsecond},
		{"10.000001 s", 0, 10*time.Second + time.Microsecond}, // No time has passed, so nothing is added twice.
		{"11 s", 999999 * time.Microsecond, 11 * time.Second}, // After another failover, only the new downtime is added.
		{"10.5 s", 0, 11 * time.Second},                       // The clock went back a little.
		{"11 s", 500 * time.Millisecond, 11*time.Second + 500*time.Millisecond},
		{"5 s", 0, 5 * time.Second},                       // The clock jumps back by 6 s. No lease may then have more than its full TTL left.
		{"7 s", 2 * time.Second, 7 * time.Second},         // After the clock has gone back, downtime is measured from its new value.
		{"1 h 7 s", time.Hour, time.Hour + 7*time.Second}, // Even a long outage expires no lease.
	} {
		at(c.clock)
		next := p.lead()
		found, err := p.Recover(t.Context(), next)
		require.NoError(t, err)
		require.Equal(t, c.outage, found.Outage)
		require.Equal(t, []time.Time{start.Add(c.sum)}, utc(expires()), "at %s", c.clock)
		g = next
	}

	// A running scheduler treats a pause as an outage only if it lasts more than three ticks. It then
	// extends all leases by the length of the pause, before it expires any.
	at("1 h 10 s")
	_, err := p.maintain(t.Context(), g)
	require.NoError(t, err)
	require.Equal(t, []time.Time{start.Add(time.Hour + 7*time.Second)}, utc(expires()), "three ticks are not an outage")
	at("3 h")
	p.expireNow(g)
	require.Len(t, all[string](p, activeLeases), 2)
	require.Equal(t, []time.Time{start.Add(3*time.Hour - 3*time.Second)}, utc(expires()))
	at("3 h 3 s")
	p.expireNow(g)
	require.Len(t, all[string](p, activeLeases), 2, "54 s are left")
}

// stopClock stops the database's clock at an offset from the beginning of 2026.
func (p *plane) stopClock(offset string) {
	p.Helper()
	p.exec(`CREATE OR REPLACE FUNCTION coordination.clock() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE
		AS 'SELECT timestamptz ''2026-01-01 00:00:00Z'' + interval ''` + offset + `'''`)
}

// PostgreSQL's clock jumps back by an hour, and one of two agents has died. The jump must not delay
// the detection of the dead agent, or the expiry of its lease. The live agent must keep its lease.
func TestLeasesExpireOnTimeAfterTheClockGoesBack(t *testing.T) {
	p := newPlane(t, Config{})
	p.stopClock("12 h")
	g := p.lead()
	p.agent("dead", 1)
	p.agent("lives", 1)
	p.submit(3, nil)
	require.Equal(t, 2, p.batch(g))
	// Turn off the triggers, in order to write directly the rows that agents and job completions would write.
	p.exec(`SET session_replication_role = replica`)
	p.exec(`UPDATE forge.jobs SET state = 'backoff', not_before = coordination.clock() + interval '30 s' WHERE state = 'queued'`)
	lives := one[string](p, `SELECT id::text FROM forge.leases WHERE agent_id = 'lives' AND state = 'active'`)
	for second := range 61 {
		p.stopClock(fmt.Sprintf("11 h %d s", second))
		p.exec(`UPDATE forge.leases SET expires_at = greatest(expires_at, coordination.clock() + interval '60 s') WHERE agent_id = 'lives' AND state = 'active'`)
		p.exec(`UPDATE forge.agents SET last_seen = coordination.clock() WHERE id = 'lives'`)
		p.expireNow(g)
	}
	require.Equal(t, []string{lives}, all[string](p, activeLeases))
	require.Equal(t, []string{"dead"}, all[string](p, `SELECT id FROM forge.agents WHERE last_seen <= coordination.clock() - interval '60 s'`))
	require.Zero(t, one[int](p, `SELECT count(*) FROM forge.jobs WHERE not_before > coordination.clock()`))
}

// After the database's clock goes back, the scheduler corrects the stored timestamps. That must not
// deadlock with a heartbeat's transaction, which locks the lease's row and then the agent's row.
func TestClockCorrectionDoesNotDeadlockWithAHeartbeat(t *testing.T) {
	p := newPlane(t, Config{})
	p.stopClock("12 h")
	g := p.lead()
	p.agent("lives", 1)
	p.submit(1, nil)
	require.Equal(t, 1, p.batch(g))
	p.stopClock("11 h")
	beat, err := p.super.Begin(t.Context())
	require.NoError(t, err)
	_, err = beat.Exec(t.Context(), `SELECT FROM forge.leases WHERE state = 'active' FOR NO KEY UPDATE`)
	require.NoError(t, err)
	done := make(chan error, 1)
	go func() {
		_, err := p.maintain(t.Context(), g)
		done <- err
	}()
	require.Eventually(t, func() bool {
		var waits bool
		return beat.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid)))`).Scan(&waits) == nil && waits
	}, soon, 10*time.Millisecond)
	_, err = beat.Exec(t.Context(), `UPDATE forge.agents SET last_seen = coordination.clock() WHERE id = 'lives'`)
	require.NoError(t, err)
	require.NoError(t, beat.Commit(t.Context()))
	require.NoError(t, <-done)
}

func utc(at []time.Time) []time.Time {
	for i := range at {
		at[i] = at[i].UTC()
	}
	return at
}

// A job whose cancellation was requested must not run again just because its agent was lost first.
func TestCancelledJobIsNotRequeuedWhenItsLeaseExpires(t *testing.T) {
	p := newPlane(t, Config{Tick: time.Hour})
	g := p.lead()
	p.agent("a", 1)
	run := p.submit(1, func(_ int, j *model.JobSpec) { j.AttemptLimit = 3 })
	require.Equal(t, 1, p.batch(g))
	lease := all[string](p, activeLeases)[0]
	p.cancel(run)
	p.end(lease)
	p.expireNow(g)
	doc, err := runner.Get(t.Context(), p.store, run)
	require.NoError(t, err)
	require.Equal(t, model.JobCancelled, doc.Jobs[0].State)
	require.Contains(t, doc.Jobs[0].Reason, "cancelled: agent a did not extend it in time")
	require.Equal(t, model.LeaseExpired, doc.Jobs[0].Leases[0].State)
	require.Zero(t, p.batch(g), "nothing is queued")
}

// When a lease expires, its job returns to its old place in the queue for the next attempt. It fails when the last
// attempt expires.
func TestExpiredLeaseRequeuesItsJobUntilTheAttemptLimit(t *testing.T) {
	p := newPlane(t, Config{Tick: time.Hour}) // Use a long tick, so that a slow test machine is never mistaken for an outage.
	g := p.lead()
	p.agent("a", 1)
	run := p.submit(2, func(i int, j *model.JobSpec) { j.AttemptLimit = 2 })
	for attempt := 1; attempt <= 2; attempt++ {
		require.Equal(t, 1, p.batch(g))
		lease := all[string](p, activeLeases)[0]
		require.Equal(t, "job-0", one[string](p, `SELECT name FROM forge.jobs WHERE state = 'leased'`), "the old place in the queue")
		p.expireNow(g)
		require.Equal(t, []string{lease}, all[string](p, activeLeases), "its time is not over")
		p.end(lease)
		p.expireNow(g)
		require.Empty(t, all[string](p, activeLeases))
		require.Equal(t, "void", one[string](p, `SELECT state FROM forge.dispatch WHERE lease_id = $1::text::uuid`, lease))
		require.Zero(t, p.complete(lease), "a completion after the end is refused")
	}
	doc, err := runner.Get(t.Context(), p.store, run)
	require.NoError(t, err)
	job := doc.Jobs[0]
	require.Equal(t, model.JobFailed, job.State)
	require.Equal(t, 2, job.Attempt)
	require.Contains(t, job.Reason, "attempt 2 of 2: agent a did not extend it in time")
	require.Equal(t, []int{1, 2}, []int{job.Leases[0].Attempt, job.Leases[1].Attempt})
	require.Equal(t, model.LeaseExpired, job.Leases[1].State)
	require.Equal(t, 1, p.batch(g))
	require.Equal(t, "job-1", one[string](p, `SELECT name FROM forge.jobs WHERE state = 'leased'`))
	_, err = p.super.Exec(t.Context(), `UPDATE forge.jobs SET attempt = attempt_limit + 1`)
	require.ErrorContains(t, err, "FY002")
	p.exec(`ALTER TABLE forge.jobs DISABLE TRIGGER USER`)
	_, err = p.super.Exec(t.Context(), `UPDATE forge.jobs SET attempt = attempt_limit + 1`)
	require.ErrorContains(t, err, "jobs_attempt_limit")
}

// A dispatch is a request to send a lease to its agent. Before a new scheduler grants any lease, it stamps the undelivered
// dispatches with its own epoch. It cancels those whose lease is no longer active. Delivered dispatches stay unchanged.
func TestNewLeaderUpdatesOrCancelsUndeliveredLeaseMessages(t *testing.T) {
	p := newPlane(t, Config{})
	old := p.lead()
	p.agent("a", 3)
	p.submit(3, nil)
	require.Equal(t, 3, p.batch(old))
	leases := all[string](p, `SELECT l.id::text FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id ORDER BY j.seq`)
	p.exec(`UPDATE forge.dispatch SET state = 'delivered', delivered_at = now() WHERE lease_id = $1::text::uuid`, leases[0])
	// Complete a lease although its message to the agent is still marked as undelivered. This can happen after an agent resynchronises.
	p.complete(leases[2])

	next := p.lead()
	found, err := p.Recover(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, 1, found.Restamp)
	require.Equal(t, 1, found.Void)
	order := func(i int) string {
		return one[string](p, `SELECT state || ' ' || epoch FROM forge.dispatch WHERE lease_id = $1::text::uuid`, leases[i])
	}
	require.Equal(t, "delivered "+epoch(old), order(0))
	require.Equal(t, "open "+epoch(next), order(1), "whoever sent it under the old epoch reads it again")
	require.Equal(t, "void "+epoch(old), order(2))

	// Simulate a daemon that marks a dispatch (a request to send a lease to its agent) as undelivered
	// again. The scheduler's periodic cleanup must then give it the current epoch.
	p.exec(`UPDATE forge.dispatch SET state = 'open' WHERE lease_id = $1::text::uuid`, leases[0])
	_, err = p.maintain(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, "open "+epoch(next), order(0))
}

// A leader that takes over halfway must lease the remaining jobs in the same order as a leader that never failed.
func TestNewLeaderLeasesTheRemainingJobsInTheSameOrder(t *testing.T) {
	orders := make([][]string, 2)
	for i, failovers := range []bool{false, true} {
		p := newPlane(t, Config{BatchSize: 1, Tick: time.Hour})
		g := p.lead()
		p.agent("a", 1)
		p.submit(9, func(i int, j *model.JobSpec) { j.Priority = i % 3 })
		for n := range 9 {
			if failovers && n%2 == 1 {
				g = p.lead()
				_, err := p.Recover(t.Context(), g)
				require.NoError(t, err)
			}
			require.Equal(t, 1, p.batch(g))
			lease := all[string](p, activeLeases)[0]
			orders[i] = append(orders[i], one[string](p, `SELECT j.name FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id WHERE l.id = $1::text::uuid`, lease))
			if n == 4 { // One job returns to its old place in the queue.
				p.end(lease)
				p.expireNow(g)
				require.Equal(t, 1, p.batch(g))
				lease = all[string](p, activeLeases)[0]
			}
			p.complete(lease)
		}
	}
	require.Equal(t, orders[0], orders[1])
	require.Equal(t, []string{"job-2", "job-5", "job-8", "job-1", "job-4", "job-7", "job-0", "job-3", "job-6"}, orders[0])
}
