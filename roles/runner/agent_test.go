// These tests follow leases from the offer to the result, across lost connections and daemons.

package runner_test

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// TestOfferedJobRunsAndItsResultIsStored follows one lease through offer, start, output and completion.
func TestOfferedJobRunsAndItsResultIsStored(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	p.daemon("d1")
	dir := t.TempDir()
	a := p.agent("a", dir, processes(), "d1")
	lease := p.lease("a", func(j *model.JobSpec) {
		j.Argv, j.Env = []string{"sh", "-c", "echo out $GREETING $FORGEYARD_ATTEMPT; echo err >&2; pwd >&2; exit 3"}, map[string]string{"GREETING": "hello"}
	})
	p.awaitLeaseState(lease, "done")
	run, err := runner.Get(t.Context(), p.store, one[string](p, `SELECT id FROM forge.runs`))
	require.NoError(t, err)
	require.Equal(t, model.RunFailed, run.State)
	require.Equal(t, model.JobFailed, run.Jobs[0].State)
	require.Equal(t, "exit status 3", run.Jobs[0].Reason)
	l := run.Jobs[0].Leases[0]
	require.Equal(t, model.Failed, l.Outcome)
	require.Equal(t, 3, *l.ExitCode)
	require.Contains(t, l.OutputTail, "out hello 1\nerr\n"+dir)
	require.EqualValues(t, 7, l.Epoch)
	require.Equal(t, a.Session(), one[string](p, `SELECT session FROM forge.leases`))
	require.Equal(t, "delivered", one[string](p, `SELECT state FROM forge.dispatch`))

	starts := entries(t, dir, runner.EntryStart)
	require.Len(t, starts, 1)
	require.Equal(t, []any{lease, 1, int64(7), int64(1)}, []any{starts[0].Lease, starts[0].Attempt, int64(starts[0].Epoch), int64(starts[0].Generation)})
	require.Eventually(t, func() bool { return len(entries(t, dir, runner.EntryClose)) == 1 }, soon, time.Millisecond)
	require.Len(t, entries(t, dir, runner.EntryFinish), 1)
}

// When its daemon is killed, the agent connects to the next one. Its job keeps running, and the new daemon accepts the
// completion.
func TestJobSurvivesAnAgentsReconnect(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	p.daemon("d1")
	p.daemon("d2")
	ex := newGate()
	p.agent("a", t.TempDir(), ex, "d1", "d2")
	lease := p.lease("a", nil)
	p.accepted(lease)
	require.Eventually(t, func() bool { return ex.starts(lease) == 1 }, soon, time.Millisecond)
	require.Equal(t, "d1", one[string](p, `SELECT node FROM forge.agents`))
	p.raise(8) // A new scheduler epoch must not affect a running lease.
	p.net.Stop("d1")
	require.Eventually(t, func() bool { return one[string](p, `SELECT coalesce(node, '') FROM forge.agents`) == "d2" }, soon, time.Millisecond)
	ex.let()
	p.awaitLeaseState(lease, "done")
	require.Equal(t, 1, ex.starts(lease))
	require.Equal(t, "succeeded", one[string](p, `SELECT state FROM forge.jobs`))
}

// The agent connects to any daemon that answers, and gets a new transport session each time.
func TestAgentGetsANewTransportSessionOnEachReconnect(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	p.daemon("d1")
	p.agent("a", t.TempDir(), newGate(), "none", "d1")
	seen := map[string]bool{}
	for range 3 {
		require.Eventually(t, func() bool {
			link := one[string](p, `SELECT coalesce(link, '') FROM forge.agents`)
			fresh := link != "" && !seen[link]
			seen[link] = true
			return fresh
		}, soon, 5*time.Millisecond)
		p.net.Stop("d1")
		p.daemon("d1")
	}
}

// The agent's session ID identifies its process. It survives a reconnect, but not a restart.
func TestAgentSessionIDSurvivesAReconnectButNotARestart(t *testing.T) {
	dir := t.TempDir()
	hellos := func(s scripted) string {
		l := <-s.links
		m, err := l.Receive(t.Context())
		require.NoError(t, err)
		require.NoError(t, l.Close())
		return m.Hello.Session
	}
	l, s, stop := script(t, dir, newGate(), runner.Welcome{})
	require.NoError(t, l.Close())
	first := hellos(s)
	require.NotEmpty(t, first)
	require.Equal(t, first, hellos(s))
	stop()
	l, s, _ = script(t, dir, newGate(), runner.Welcome{})
	require.NoError(t, l.Close())
	require.NotEqual(t, first, hellos(s))
}

// After a reconnect, the leases that the new daemon confirms keep running. The others are killed and reported.
func TestReconnectedAgentKeepsOnlyConfirmedLeases(t *testing.T) {
	t.Parallel()
	ex := newGate()
	l, s, _ := script(t, t.TempDir(), ex, runner.Welcome{})
	for _, lease := range []string{"kept", "lost"} {
		say(t, l, runner.Message{Offer: order(lease, 1, 1)})
		hear(t, l, answerTo(lease))
		say(t, l, runner.Message{Start: &runner.Start{Lease: lease, Granted: true}})
		require.Eventually(t, func() bool { return ex.starts(lease) == 1 }, soon, time.Millisecond)
	}
	require.NoError(t, l.Close())
	l = s.accept(runner.Welcome{Keep: []string{"kept"}})
	require.Equal(t, "lost", hear(t, l, releases).Lease)
	ex.let()
	require.Equal(t, "kept", hear(t, l, completes).Lease)
	require.Equal(t, 1, ex.starts("kept"))
}

// severable is a database connection that the test can cut.
type severable struct {
	gateway.Database
	cut atomic.Bool
}

func (d *severable) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	if d.cut.Load() {
		return store.ErrUnavailable
	}
	return d.Database.Batch(ctx, fill)
}

// When a daemon loses its database connection, its agent must reconnect to another daemon. That daemon
// extends the agent's lease and records the job's result.
func TestDaemonWithoutDatabaseDisconnectsItsAgents(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	db := &severable{Database: p.store}
	p.daemonOver("d1", db)
	p.daemon("d2")
	ex := newGate()
	p.agent("a", t.TempDir(), ex, "d1", "d2")
	lease := p.lease("a", nil)
	require.Eventually(t, func() bool { return ex.starts(lease) == 1 }, soon, time.Millisecond)
	require.Equal(t, "d1", one[string](p, `SELECT node FROM forge.agents`))
	db.cut.Store(true)
	require.Eventually(t, func() bool { return one[string](p, `SELECT coalesce(node, '') FROM forge.agents`) == "d2" }, soon, 5*time.Millisecond)
	ex.let()
	p.awaitLeaseState(lease, "done")
	require.Equal(t, 1, ex.starts(lease))
}

// An agent is restarted after starting two jobs. It must give up the lease of the unfinished job instead
// of running it again. It must also report the other job's result, which no daemon had received.
func TestRestartedAgentStartsNothingTwice(t *testing.T) {
	p := newPlane(t)
	p.daemon("d1")
	dir := t.TempDir()
	ex := newGate()
	first := p.agent("a", dir, ex, "d1")
	lost, heard := p.lease("a", nil), p.lease("a", nil)
	for _, l := range []string{lost, heard} {
		p.accepted(l)
		require.Eventually(t, func() bool { return ex.starts(l) == 1 }, soon, time.Millisecond)
	}
	p.net.Stop("d1") // Without a daemon, the agent cannot report its results.
	first.stop()
	require.Len(t, entries(t, dir, runner.EntryFinish), 2)
	// Simulate an agent that crashed after journaling the second job's success, but before writing the lease's final entry.
	code := 0
	appendEntry(t, dir, runner.Entry{What: runner.EntryFinish, Lease: heard, Job: "job", Attempt: 1, Outcome: model.Succeeded, ExitCode: &code})
	p.exec(`UPDATE forge.dispatch SET state = 'open'`) // Reopen the dispatches, so that the daemon offers the leases again.

	p.daemon("d1")
	again := newGate()
	second := p.agent("a", dir, again, "d1")
	require.NotEqual(t, first.Session(), second.Session())
	p.awaitLeaseState(heard, "done")
	require.Eventually(t, func() bool {
		return one[bool](p, `SELECT expires_at <= coordination.clock() AND state = 'active' FROM forge.leases WHERE id = $1::text::uuid`, lost)
	}, soon, 5*time.Millisecond, "its time is ended, so that the expiry loop queues the job again")
	require.Zero(t, again.starts(lost)+again.starts(heard))
	require.Len(t, entries(t, dir, runner.EntryStart), 2)
}

// An agent restarts, and its journal no longer shows that it had started a lease. The lease must still not run twice, because a
// daemon re-offers an accepted lease only to the same agent process. Instead the lease expires, and the job gets a new attempt.
func TestLeaseIsNotStartedAgainAfterItsJournalEntryIsLost(t *testing.T) {
	p := newPlane(t)
	p.daemon("d1")
	dir := t.TempDir()
	ex := newGate()
	first := p.agent("a", dir, ex, "d1")
	forgotten := p.lease("a", nil)
	require.Eventually(t, func() bool { return ex.starts(forgotten) == 1 }, soon, time.Millisecond)
	p.net.Stop("d1") // Without a daemon, the agent cannot report its results.
	first.stop()
	require.NoError(t, os.Truncate(filepath.Join(dir, runner.StartsFile), 0))

	p.daemon("d1")
	again := newGate()
	again.let()
	p.agent("a", dir, again, "d1")
	// Run a newer lease to completion. That gives the daemon time to wrongly offer the lease whose journal entry was lost.
	p.awaitLeaseState(p.lease("a", nil), "done")
	require.Zero(t, again.starts(forgotten))
	require.Equal(t, "active", one[string](p, `SELECT state FROM forge.leases WHERE id = $1::text::uuid`, forgotten), "it runs out")
}

// The agent refuses an offer whose epoch is below the highest that it has seen, even after a restart. It runs the job
// once the offer has the current epoch.
func TestAgentRefusesAnOfferWithAStaleEpoch(t *testing.T) {
	p := newPlane(t)
	p.daemon("d1")
	dir := t.TempDir()
	ex := newGate()
	ex.let()
	a := p.agent("a", dir, ex, "d1")
	p.raise(9)
	p.awaitLeaseState(p.lease("a", nil), "done")

	a.stop()
	stale := p.lease("a", nil)
	p.exec(`ALTER TABLE forge.dispatch DISABLE TRIGGER USER`)
	p.exec(`UPDATE forge.dispatch SET epoch = 8 WHERE lease_id = $1::text::uuid`, stale) // Simulate a replaced scheduler.
	p.agent("a", dir, ex, "d1")
	p.awaitLeaseState(p.lease("a", nil), "done") // Run a newer lease to completion, to be sure that the daemon has already offered the stale one.
	require.Zero(t, ex.starts(stale))
	require.Equal(t, "open", one[string](p, `SELECT state FROM forge.dispatch WHERE lease_id = $1::text::uuid`, stale))
	require.False(t, one[bool](p, `SELECT accepted_at IS NOT NULL FROM forge.leases WHERE id = $1::text::uuid`, stale), "a refusal is no failed start")
	p.exec(`UPDATE forge.dispatch SET epoch = 9 WHERE lease_id = $1::text::uuid`, stale)
	p.awaitLeaseState(stale, "done")
	require.Equal(t, 1, ex.starts(stale))
}
