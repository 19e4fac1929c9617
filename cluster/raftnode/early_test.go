// This file checks that a leader's crash causes exactly one early election, and that nothing else causes any.

package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// earlyBound is the longest time from a crash until the next leader has applied all earlier entries. It covers the time since the last append, the wait
// before the leader is suspected, asking the other voters, and one election.
const earlyBound = 350 * time.Millisecond

func TestLeaderCrashTriggersAnElectionBeforeTheTimeout(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		learner := w.join()
		old, term := w.leader(), w.term()
		at := time.Now()
		w.crash(old)
		next := w.leader(w.others(old)...)
		require.Less(t, time.Since(at), earlyBound)
		require.Equal(t, term+1, w.term(), "one election")
		require.NotEqual(t, learner, next)
		w.kill(old)
		old.start(w.plug(old))
		<-time.After(2 * time.Second)
		require.Equal(t, term+1, w.term(), "the restarted node disturbs nobody")

		// Crash the new leader too. The previous early election is too recent to allow another, so this election must wait for the normal timeout.
		at = time.Now()
		w.crash(next)
		w.awaitTimedElection(at, term+1, w.others(next)...)
	})
}

// This test applies, one after another, disturbances that must not cause an election.
func TestHarmlessDisturbancesCauseNoElection(t *testing.T) {
	const watched = 2 * time.Second
	wired(t, func(t *testing.T, w *wires) {
		leader, learner := w.leader(), w.join()
		follower := w.others(leader)[0]
		term := w.term()
		for _, c := range []struct {
			name  string
			fault func()
		}{
			{"the probe port is rejected", func() {
				for range 4 { // Block the port in several short periods, so that each begins soon after the leader has answered a probe.
					w.sim.Reject(w.ports[leader.id], true)
					<-time.After(watched / 4)
					w.sim.Reject(w.ports[leader.id], false)
					<-time.After(watched / 4)
				}
				require.NotZero(t, w.sim.Stats().Refused, "nothing was rejected")
			}},
			{"a follower sleeps", func() {
				w.sim.Lag(w.ports[follower.id], 5*time.Second)
				<-time.After(5 * time.Second)
				w.sim.Lag(w.ports[follower.id], 0)
			}},
			{"the machine is busy", func() {
				w.sim.Delay(0, 90*time.Millisecond)
				<-time.After(watched)
				w.sim.Delay(time.Millisecond, 3*time.Millisecond)
			}},
			{"testimony is asked for", func() { requireOnlyVotersTestify(t, w, leader, follower, learner) }},
			{"a learner crashes", func() { w.kill(learner) }},
		} {
			c.fault()
			<-time.After(watched)
			require.Equal(t, term, w.term(), c.name)
			require.Same(t, leader, w.leader(), c.name)
		}
	})
}

// After a leader dies, exactly one new leader must be elected, no matter how the other nodes learn of the death.
func TestDeadLeaderCausesExactlyOneLeaderChange(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		w.sim.LoseRefusals(true)
		leader, term, at := w.leader(), w.term(), time.Now()
		w.crash(leader)
		next, term := w.awaitTimedElection(at, term, w.others(leader)...)
		w.kill(leader)
		leader.start(w.plug(leader))
		<-time.After(2 * time.Second)
		require.NotZero(t, w.sim.Stats().Refused, "nothing was dropped")
		require.Equal(t, term, w.term())

		w.sim.LoseRefusals(false)
		at = time.Now()
		w.kill(next)
		next.start(w.plug(next))
		require.LessOrEqual(t, time.Since(at), 50*time.Millisecond, "its port was closed for longer")
		next, term = w.awaitTimedElection(at, term)
		<-time.After(3 * time.Second)
		require.Same(t, next, w.leader())
		require.Equal(t, term, w.term())
	})
}

// requireOnlyVotersTestify asserts that a node answers the question "has the leader died?" only if the
// caller's certificate belongs to a voter of the same cluster.
func requireOnlyVotersTestify(t *testing.T, w *wires, leader, follower, learner *member) {
	ask := func(as pki.Subject) error {
		_, err := follower.node.election.handleTestify(t.Context(), transport.Peer{Subject: as}, []byte{0xa0})
		return err
	}
	require.NoError(t, ask(pki.Node(w.cluster, leader.id)))
	require.ErrorIs(t, ask(pki.Node(w.cluster, learner.id)), ErrNotPermitted)
	require.ErrorIs(t, ask(pki.Node(w.cluster, cluster.NewNodeID())), ErrNotPermitted)
	require.ErrorIs(t, ask(pki.Node(cluster.NewClusterID(), leader.id)), ErrNotPermitted)
	require.ErrorIs(t, ask(pki.Subject{Cluster: w.cluster, Kind: pki.KindAgent, ID: leader.id.String()}), ErrNotPermitted)
	said := follower.node.election.watch.Testify()
	require.False(t, said.Gone)
	require.Equal(t, leader.id, said.Case.Leader)
	require.NotEqual(t, fsm.IncarnationID{}, said.Case.Incarnation)
	require.Equal(t, follower.node.lib.raft.LastIndex(), said.Position.Index)
}

// A Raft follower may receive an append after it last checked on the leader, but before it starts an
// election. The append proves that the leader is alive, so it must cancel the election.
func TestAppendFromTheLeaderCancelsAnEarlyElection(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		follower := f.others(f.leader())[0]
		engine := follower.node.election
		was := engine.Standing()
		require.Eventually(t, func() bool { return engine.Standing().Appended.After(was.Appended) }, time.Minute, 10*time.Millisecond)
		require.ErrorIs(t, engine.Campaign(t.Context(), was), errLeaderBack)
		now := engine.Standing()
		now.Term--
		require.ErrorIs(t, engine.Campaign(t.Context(), now), errLeaderBack)
	})
}
