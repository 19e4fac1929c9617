// This file makes each kind of actor panic in a running daemon.

package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// Kinds returns the kinds of actor that CrashActor accepts. Use CrashRoot for the root actor.
func Kinds() []model.ActorKind {
	return []model.ActorKind{
		model.KindWatcher, model.KindRoleSupervisor, model.KindRole,
		model.KindLeaderSupervisor, model.KindLeader, model.KindCoordination,
	}
}

// CrashActor makes an actor of the given kind panic while jobs are running. It picks the daemon that owns the role,
// or the leader for KindLeader. Afterwards the daemon must still be running and the role must be active. If the actor
// belonged to the role, the role must have a new epoch, because its actors are never restarted under the same one.
func CrashActor(t testing.TB, w *World, kind model.ActorKind) {
	w.moreLeases(t, 10)
	ctx := bounded(t)
	victim, before := w.owner(t, 0)
	if kind == model.KindLeader {
		var err error
		victim, err = w.Leader(ctx)
		require.NoError(t, err)
	}
	pid, panics := victim.PID(), panicked(t, victim)
	crash(t, victim, kind)
	eventually(t, "a panic of the "+string(kind), func() bool { return panicked(t, victim) > panics })
	if kind == model.KindRole {
		step(t, victim, before, trace.Inactive)
		w.owner(t, before)
	}
	w.moreLeases(t, 10)
	next, epoch := w.owner(t, 0)
	t.Logf("%s of %s crashed; epoch %d before, %d of %s now", kind, victim.Name, before, epoch, next.Name)
	require.Equal(t, pid, victim.PID(), "the process must survive")
}

// CrashRoot makes the root actor panic in the daemon that owns the role, while the fleet is under load.
// That daemon must exit with status 70, and the role must be active on another daemon within 5 s.
func CrashRoot(t testing.TB, w *World) {
	w.moreLeases(t, 10)
	ctx := bounded(t)
	victim, before := w.owner(t, 0)
	died := now()
	crash(t, victim, model.KindRoot)
	code, err := victim.WaitExit(ctx)
	require.NoError(t, err)
	require.Equal(t, actors.ExitRootDied, code)
	successor, after := w.owner(t, before)
	require.NotEqual(t, victim.Name, successor.Name)
	within(t, 5*time.Second, died, step(t, successor, after, trace.Active).Mono, "active on "+successor.Name+" after the root's death")
	w.moreLeases(t, 10)
	require.NoError(t, victim.Resume(ctx))
	w.waitAllHealthy(t, victim)
}

// crash crashes a running actor of the given kind. It retries, because the actor may be restarting.
func crash(t testing.TB, n *fleet.Node, kind model.ActorKind) {
	t.Helper()
	ctx := bounded(t)
	eventually(t, n.Name+" has a living "+string(kind), func() bool {
		forest, err := n.Actors(ctx)
		if err != nil { // If the daemon has exited, an earlier request to crash its root actor worked, although no response arrived.
			return kind == model.KindRoot && n.State() != "running"
		}
		for _, a := range forest.Actors {
			if a.Kind == kind && (a.Role == 0 || a.Role == role) {
				// A crash of the root makes the process exit, possibly before it has responded.
				return n.Crash(ctx, a.Path) == nil || kind == model.KindRoot && n.State() != "running"
			}
		}
		return false
	})
}

// panicked counts the panics in a daemon's log.
func panicked(t testing.TB, n *fleet.Node) int {
	t.Helper()
	return logged(t, n, "actor panicked")
}
