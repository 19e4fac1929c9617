// This file makes PostgreSQL unavailable to all daemons, or only to the role's owner.

package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// StopPostgres stops PostgreSQL under load, and restarts it after the given duration. The daemons and Raft must keep running. The role
// must stop without flapping between daemons, and work must resume automatically. Settle later checks that nothing was lost or ran twice.
func StopPostgres(t testing.TB, w *World, away time.Duration) {
	w.moreLeases(t, 20)
	ctx := bounded(t)
	var pids []int
	for _, n := range w.Nodes() {
		pids = append(pids, n.PID())
	}
	b := w.injectFault(t, w.anyOwner(t),
		func(*fleet.Node) { require.NoError(t, w.Fleet.StopPostgres(ctx)) },
		func(*fleet.Node) { require.NoError(t, w.StartPostgres(ctx)) })
	stopped, before := b.at, b.epoch
	elapse(t, away-time.Duration(now()-stopped))
	for i, n := range w.Nodes() {
		require.Equal(t, pids[i], n.PID(), "%s exited because PostgreSQL was unreachable", n.Name)
		s, err := n.WaitStatus(ctx, "a leader without PostgreSQL", func(s health.ClusterStatus) bool {
			return s.Leader.Node != (fsm.NodeID{}) && s.Quorum.VotersHealthy == s.Quorum.VotersTotal
		})
		require.NoError(t, err)
		require.Zero(t, s.Roles.Active, "a role is active without PostgreSQL")
	}
	moves, grants := w.moves(t, stopped, now())
	t.Logf("%s without PostgreSQL: %d grants, %d moves", away, grants, moves)
	require.LessOrEqual(t, moves, windows(away), "the role changed its owner too often")

	w.restorePostgres(t)
	_, after := w.owner(t, before)
	require.Greater(t, after, before)
	w.moreLeases(t, 20)
}

// StopIdlePostgres stops PostgreSQL while the fleet is idle. The role's owner must notice that and give up the role, without
// being prompted by a failed write. Jobs must run again once PostgreSQL is back. The caller must not generate any traffic.
func StopIdlePostgres(t testing.TB, w *World) {
	ctx := bounded(t)
	b := w.injectFault(t, w.anyOwner(t),
		func(*fleet.Node) { require.NoError(t, w.Fleet.StopPostgres(ctx)) },
		func(*fleet.Node) { require.NoError(t, w.StartPostgres(ctx)) })
	within(t, 10*time.Second, b.at, b.ended.Mono, b.owner.Name+" gave the role up")
	w.restorePostgres(t)
	_, after := w.owner(t, b.epoch)
	require.Greater(t, after, b.epoch)
	w.ended(t, w.submitSpec(t, fleet.ShellRun("after", 4, "true")), model.RunSucceeded)
}

// windows returns how many consecutive backoff periods (1 s, 2 s, 4 s and so on) begin within span.
// That is the number of times that a failing role may move.
func windows(span time.Duration) (n int) {
	for w := time.Second; span > 0; w *= 2 {
		span -= w
		n++
	}
	return n
}

// CutOwnerFromPostgres disconnects the leader, which owns the role, from PostgreSQL. The leader must give up the role within
// 10 s, and the role must be active on another daemon within 12 s. The role must stay there when the connection is restored.
func CutOwnerFromPostgres(t testing.TB, w *World) {
	w.moreLeases(t, 20)
	var resets uint64 // the number of the owner's connections that had been reset before the fault
	b := w.injectFault(t, w.leadingOwner(t),
		func(n *fleet.Node) { resets = n.Proxy().Resets(); n.Proxy().Cut() },
		func(n *fleet.Node) { n.Proxy().Heal() })
	owner, before, cut := b.owner, b.epoch, b.at
	within(t, 10*time.Second, cut, b.ended.Mono, owner.Name+" gave the role up")
	var epoch fsm.Epoch
	successor := owner
	// Wait for a different owner. The old owner may get the role again under a new epoch, until it reports that PostgreSQL is unreachable.
	for epoch = before; successor.Name == owner.Name; {
		successor, epoch = w.owner(t, epoch)
	}
	within(t, 12*time.Second, cut, step(t, successor, epoch, trace.Active).Mono, "active on "+successor.Name)
	require.Greater(t, owner.Proxy().Resets(), resets, "nothing was cut")
	w.moreLeases(t, 10)
	w.healPostgres(t)
}

// healPostgres lets every daemon reach PostgreSQL and waits until each says so.
func (w *World) healPostgres(t testing.TB) {
	t.Helper()
	for _, n := range w.Nodes() {
		n.Proxy().Heal()
	}
	w.reachesPostgres(t)
}

// restorePostgres restarts the server and waits until every daemon reports it reachable. Until then, a daemon refuses
// submissions.
func (w *World) restorePostgres(t testing.TB) {
	t.Helper()
	require.NoError(t, w.StartPostgres(bounded(t)))
	w.reachesPostgres(t)
}

func (w *World) reachesPostgres(t testing.TB) {
	t.Helper()
	for _, n := range w.Nodes() {
		_, err := n.WaitStatus(bounded(t), "PostgreSQL reachable again", func(s health.ClusterStatus) bool {
			pg := memberOf(s, n.ID).PGWritable
			return pg != nil && *pg
		})
		require.NoError(t, err)
	}
}
