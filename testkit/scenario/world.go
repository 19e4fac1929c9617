// Package scenario injects faults into a fleet of real processes and checks the results.
//
// testkit/suites/faults runs most scenarios once, and testkit/chaos draws from all of them by seed. Every scenario
// leaves the fleet healthy for the next one. Time limits are asserted at Slack times their stated value, and the order
// of events is read from the traces.
package scenario

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/history"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

// Slack is the factor by which scenarios relax every documented time limit that they assert.
const Slack = 5

// Bound is how long one scenario may take before it counts as stuck.
const Bound = 3 * time.Minute

// role is the scheduler role, whose owner the scenarios track and inject faults into.
const role = fsm.SchedulerLeader

// World is a running test fleet whose daemons write traces, and whose database history is recorded.
type World struct {
	*fleet.Fleet

	exe string // path of the forgeyard binary

	mu    sync.Mutex
	acked []string                      // the runs whose submission a daemon has acknowledged
	told  map[uuid.UUID]history.Outcome // the outcome that the client of each submission received
}

// Start runs a fleet that ends with the test. Its logs are kept when the test failed.
func Start(t testing.TB, o fleet.Options) *World {
	t.Helper()
	ctx := bounded(t)
	dir, err := os.MkdirTemp("", "fyt") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	o.Dir, o.Binary, o.Trace, o.LoseReplies, o.Env = dir, Binary(t), true, true, append(o.Env, fleet.CrashEnv)
	f, err := fleet.Start(ctx, o)
	if err != nil {
		t.Logf("logs are kept in %s", dir)
	}
	require.NoError(t, err)
	w := &World{Fleet: f, exe: o.Binary, told: map[uuid.UUID]history.Outcome{}}
	t.Cleanup(func() {
		stop, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		require.NoError(t, f.Stop(stop))
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	w.database(t, func(ctx context.Context, c *pgx.Conn) { require.NoError(t, history.Install(ctx, c)) })
	return w
}

// Binary returns the path in FORGEYARD_BIN, or builds the binary for this test.
func Binary(t testing.TB) string {
	t.Helper()
	return product.Binary(t)
}

// bounded returns a context with the timeout of one scenario.
func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), Bound)
	t.Cleanup(cancel)
	return ctx
}

// database calls the function "do" with a superuser connection to PostgreSQL. The connection bypasses
// the test's fault-injecting proxies, so it fails only if the server itself does.
func (w *World) database(t testing.TB, do func(context.Context, *pgx.Conn)) {
	t.Helper()
	ctx := bounded(t)
	conn, err := pgx.Connect(ctx, w.DSN("postgres"))
	require.NoError(t, err)
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	do(ctx, conn)
}

// count runs a SQL query and returns its single integer result.
func (w *World) count(t testing.TB, sql string, args ...any) (n int) {
	t.Helper()
	require.NoError(t, w.Query(bounded(t), sql, args, &n))
	return n
}

// leases returns the total number of leases that the scheduler has granted.
func (w *World) leases(t testing.TB) int { return w.count(t, `SELECT count(*) FROM forge.leases`) }

// moreLeases waits until the scheduler has granted n additional leases.
func (w *World) moreLeases(t testing.TB, n int) {
	t.Helper()
	require.NoError(t, w.WaitLeases(bounded(t), w.leases(t)+n))
}

// owner returns the daemon on which the scheduler role is active under an epoch above the given one.
func (w *World) owner(t testing.TB, above fsm.Epoch) (*fleet.Node, fsm.Epoch) {
	t.Helper()
	n, epoch, err := w.RoleOwner(bounded(t), role, above)
	require.NoError(t, err)
	return n, epoch
}

// waitAllHealthy waits until a daemon sees all voters healthy and a leader.
func (w *World) waitAllHealthy(t testing.TB, n *fleet.Node) health.ClusterStatus {
	t.Helper()
	s, err := n.WaitStatus(bounded(t), "all voters healthy", func(s health.ClusterStatus) bool {
		return s.Leader.Node != (fsm.NodeID{}) && s.Quorum.VotersHealthy == s.Quorum.VotersTotal
	})
	require.NoError(t, err)
	return s
}

// now is this instant on the time scale of the traces.
func now() int64 { return trace.Mono(time.Now()) }

// within asserts that the interval between the timestamps "from" and "to" is at most Slack*bound. The bound is a limit that the documentation states.
func within(t testing.TB, bound time.Duration, from, to int64, what string) {
	t.Helper()
	took := time.Duration(to - from)
	t.Logf("%s: %s (stated bound %s)", what, took.Round(time.Millisecond), bound)
	require.LessOrEqual(t, took, Slack*bound, what)
}

// eventually polls on the test's own goroutine, so that cond may fail the test itself.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	ctx := bounded(t)
	for !cond() {
		select {
		case <-ctx.Done():
			require.Failf(t, "never happened", "%s: %v", what, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// elapse sleeps for the duration of a fault.
func elapse(t testing.TB, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-t.Context().Done():
		require.NoError(t, t.Context().Err())
	}
}
