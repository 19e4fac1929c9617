// This file injects faults into the role's owner. A fault counts only if its victim owned the role at that moment.

package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// tries limits the attempts to inject a fault that hits the role's owner.
const tries = 5

// injectedFault describes a fault that hit the role's owner.
type injectedFault struct {
	owner *fleet.Node
	epoch fsm.Epoch // the owner's epoch before the fault
	at    int64     // when the fault was injected
	ended trace.Event
}

// injectFault injects a fault into the role owner chosen by pick, and waits until that owner's guard is revoked. On an
// overloaded machine, the role may move just before the fault. In that case injectFault undoes the fault and tries again.
func (w *World) injectFault(t testing.TB, pick func() (*fleet.Node, fsm.Epoch), fault, undo func(*fleet.Node)) injectedFault {
	t.Helper()
	for range tries {
		owner, epoch := pick()
		b := injectedFault{owner: owner, epoch: epoch, at: now()}
		fault(owner)
		b.ended = step(t, owner, epoch, trace.Inactive)
		if b.ended.Mono >= b.at {
			return b
		}
		t.Logf("void: epoch %d of %s ended (%s) before the fault", epoch, owner.Name, b.ended.Detail)
		undo(owner)
		w.waitAllHealthy(t, owner)
	}
	require.FailNow(t, "the role never stayed on one daemon long enough to inject the fault")
	return injectedFault{}
}

// anyOwner returns a function that finds the role's current owner and its epoch.
func (w *World) anyOwner(t testing.TB) func() (*fleet.Node, fsm.Epoch) {
	return func() (*fleet.Node, fsm.Epoch) { return w.owner(t, 0) }
}

// leadingOwner returns a function that finds a daemon that is both the Raft leader and the role's owner. If an earlier
// fault has left the role on a Raft follower, the function may force an election, which moves all roles to the new leader.
func (w *World) leadingOwner(t testing.TB) func() (*fleet.Node, fsm.Epoch) {
	return func() (*fleet.Node, fsm.Epoch) {
		t.Helper()
		ctx := bounded(t)
		for range tries {
			owner, epoch := w.owner(t, 0)
			leader, err := w.Leader(ctx)
			require.NoError(t, err)
			if leader.Name == owner.Name {
				return owner, epoch
			}
			require.NoError(t, leader.Kill())
			w.owner(t, epoch)
			require.NoError(t, leader.Resume(ctx))
			w.waitAllHealthy(t, leader)
		}
		require.FailNow(t, "no leader came to own the role")
		return nil, 0
	}
}

// followingOwner returns the role's owner, and makes sure that it is a Raft follower. If the leader owns the
// role, the leader is disconnected from PostgreSQL so that the role moves. Call healPostgres to reconnect it.
func (w *World) followingOwner(t testing.TB) (owner, leader *fleet.Node, epoch fsm.Epoch) {
	t.Helper()
	for range tries {
		var err error
		owner, epoch = w.owner(t, 0)
		leader, err = w.Leader(bounded(t))
		require.NoError(t, err)
		if leader.Name != owner.Name {
			return owner, leader, epoch
		}
		for _, n := range w.Nodes() {
			n.Proxy().Heal()
		}
		leader.Proxy().Cut()
		for owner.Name == leader.Name {
			owner, epoch = w.owner(t, epoch)
		}
	}
	require.FailNow(t, "no follower came to own the role")
	return nil, nil, 0
}
