// This file runs the final check of a fleet: rows, agents' logs, acknowledged submissions and traces must agree.

package scenario

import (
	"context"
	"fmt"
	"maps"
	"os"
	"testing"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/history"
	"github.com/forgeyard/forgeyard/testkit/linear"
)

// Settle waits for all work to finish. It then checks that nothing was lost or ran twice, that all invariants and
// ordering rules hold, and that there was enough traffic. Call it once per fleet, after the last submission.
func (w *World) Settle(t testing.TB, leases int) fleet.Verdict {
	t.Helper()
	ctx := bounded(t)
	require.NoError(t, w.WaitTerminal(ctx))
	// FillSlots creates leases of its own. Raise the required minimum by that many, so that only the test's leases count towards it.
	leases += w.FillSlots(t)
	v, err := w.Check(ctx)
	require.NoError(t, err)
	require.Empty(t, v.Problems())
	require.LessOrEqual(t, v.MaxAttempt, 2)
	w.Judge(t, nil, map[string]int{"acquire": 1, "write active": leases, "complete done": leases})
	w.checkAcknowledged(t)
	return v
}

// Judge runs the checks that must pass after any faults:
//   - The history in PostgreSQL, the agents' journals and the outcomes of submissions satisfy the invariants. The
//     outcomes are those of Submit and those in others, by idempotency key.
//   - Grants and leases agree with the models.
//   - The daemons' traces follow the revocation order, and their states agree.
//   - The history has at least the traffic in atLeast, whose keys are those of history.Report.Counts.
//
// Call it once per fleet, when no job or fault is in progress, and after recording the faults that the invariants
// depend on.
func (w *World) Judge(t testing.TB, others map[uuid.UUID]history.Outcome, atLeast map[string]int) {
	t.Helper()
	w.mu.Lock()
	told := maps.Clone(w.told)
	w.mu.Unlock()
	maps.Copy(told, others)
	require.NotEmpty(t, told, "nobody has submitted anything")
	journals := w.journals(t)
	w.database(t, func(ctx context.Context, c *pgx.Conn) {
		require.NoError(t, history.AddAgentEvents(ctx, c, history.EventsOf(journals)))
		for key, outcome := range told {
			require.NoError(t, history.AddClientOperation(ctx, c, key, outcome))
		}
		r, err := history.Check(ctx, c)
		require.NoError(t, err)
		t.Logf("recorded: %v; journals: %d; client operations: %d", r.Counts, len(journals), len(told))
		require.NoError(t, r.Err(atLeast))
		w.checkLinear(ctx, t, c, journals)
	})
	w.checkOrder(t)
	w.checkReplicas(t)
}

// FillSlots checks that no fault has leaked an agent or a job slot, by making all slots run a job at
// once. It returns the number of leases used. No other jobs may be queued.
func (w *World) FillSlots(t testing.TB) (slots int) {
	t.Helper()
	require.Zero(t, w.count(t, `SELECT count(*) FROM forge.agents WHERE quarantined_at IS NOT NULL OR drain_requested_at IS NOT NULL`), "agents that are given nothing")
	slots = w.count(t, `SELECT sum(slots) FROM forge.agents`)
	goOn := w.gate(t, "filled")
	running, err := os.MkdirTemp(w.Dir(), "running")
	require.NoError(t, err)
	run := w.Accepted(t, 0, fleet.ShellRun("fill", slots, ": > "+running+"/$FORGEYARD_LEASE; "+goOn.wait()))
	eventually(t, fmt.Sprintf("all %d slots run a job", slots), func() bool {
		held, err := os.ReadDir(running)
		require.NoError(t, err)
		return len(held) == slots
	})
	goOn.open(t)
	w.ended(t, run.ID, model.RunSucceeded)
	require.Equal(t, slots, w.count(t, `SELECT count(*) FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = $1`, run.ID), "a slot lost its job")
	return slots
}

// journals are the agents' own logs, by agent.
func (w *World) journals(t testing.TB) map[string][]runner.Entry {
	t.Helper()
	all, entries := map[string][]runner.Entry{}, 0
	for _, a := range w.Agents() {
		var err error
		all[a.Name], err = a.Journal()
		require.NoError(t, err)
		entries += len(all[a.Name])
	}
	require.NotZero(t, entries, "the journals of all agents are empty")
	return all
}

// checkLinear checks that the role grants and job leases are linearizable, as recorded by PostgreSQL, the daemons and the agents.
func (w *World) checkLinear(ctx context.Context, t testing.TB, c *pgx.Conn, journals map[string][]runner.Entry) {
	t.Helper()
	grants, leases, err := linear.Recorded(ctx, c)
	require.NoError(t, err)
	require.NoError(t, linear.Grants(grants), "the fence, as PostgreSQL recorded it")
	require.NoError(t, linear.Leases(leases), "the leases, as PostgreSQL recorded them")
	var traced []trace.Event
	for _, n := range w.Nodes() {
		traced = append(traced, traceOf(t, n)...)
	}
	require.NoError(t, linear.Grants(linear.Raises(traced)), "the fence, as its owners traced it")
	rows, err := c.Query(ctx, `SELECT id::text FROM forge.leases WHERE state = 'done'`)
	require.NoError(t, err)
	done := map[string]bool{}
	var lease string
	_, err = pgx.ForEachRow(rows, []any{&lease}, func() error { done[lease] = true; return nil })
	require.NoError(t, err)
	held := linear.Journals(journals, func(lease string) bool { return done[lease] })
	require.NoError(t, linear.Leases(held), "the leases, as the agents noted them")
}

// checkAcknowledged asserts that every job of every acknowledged run exists.
func (w *World) checkAcknowledged(t testing.TB) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	require.Equal(t, len(w.acked)*trafficBatch, w.count(t, `SELECT count(*) FROM forge.jobs WHERE run_id = ANY($1)`, w.acked), "acknowledged jobs were lost")
}
