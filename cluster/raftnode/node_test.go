// This file tests the ordinary operation of a fleet: elections, proposals, confirmation and restarts.

package raftnode

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestThreeNodesElectOneLeader(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		for _, m := range f.nodes {
			f.eventually(func() bool {
				v := m.node.View()
				return v.KnownLeader == leader.id && len(v.Members) == 3 && v.ClusterID == f.cluster && len(m.node.Suffrage().Voters) == 3
			})
		}
		l, _ := leader.node.Leadership()
		require.Equal(t, leader.node.View().RaftTerm, l.Term)

		leader.close()
		next := f.leader()
		require.NotEqual(t, leader.id, next.id)
		l2, _ := next.node.Leadership()
		require.Greater(t, l2.Term, l.Term)
	})
}

func TestRestartedNodeCommitsItsNewProcessID(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		old := m.cfg.Self.Incarnation
		m.close()
		m.start()
		require.NotEqual(t, old, m.cfg.Self.Incarnation)
		f.eventually(func() bool {
			x, ok := leader.node.View().Member(m.id)
			return ok && x.Incarnation == m.cfg.Self.Incarnation
		})
	})
}

func TestStateSurvivesARestart(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		epoch := f.propose(leader.node, fsm.BumpEpoch{
			Term: leaderTerm(t, leader), ExpectedEpoch: leader.node.View().LeaderEpoch.Epoch,
			Node: leader.id, Incarnation: leader.cfg.Self.Incarnation,
		}).Epoch
		require.NotZero(t, epoch)
		for _, m := range f.nodes {
			m.close()
		}
		for _, m := range f.nodes {
			n := m.start()
			// A restarted node must know the cluster's members before it hears from a leader. It needs the member
			// list to dial its peers and to accept their connections.
			require.Len(t, n.View().Members, 3)
			require.Equal(t, f.cluster, n.View().ClusterID)
		}
		leader = f.leader()
		require.Equal(t, epoch, leader.node.View().Epoch)
		require.Equal(t, fsm.Epoch(epoch), leader.node.View().LeaderEpoch.Epoch)
	})
}

func leaderTerm(t *testing.T, m *member) uint64 {
	t.Helper()
	l, leads := m.node.Leadership()
	require.True(t, leads)
	return l.Term
}

func TestRaftDirectoryHoldsOnlyTheLogAndSnapshots(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		m.start(bootstrap)
		f.leader()
		require.NoError(t, m.node.lib.raft.Snapshot().Error())
		entries, err := os.ReadDir(m.cfg.Dir)
		require.NoError(t, err)
		var names []string
		for _, e := range entries {
			names = append(names, e.Name())
		}
		require.Equal(t, []string{"raft.db", "snapshots"}, names)
	})
}

func TestLeaderConfirmsItsViewOnlyWithAMajority(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		for _, m := range f.nodes {
			f.eventually(func() bool { return time.Since(m.node.Confirmed()) < cluster.ConfirmationBound })
		}
		// The leader has a report from every node, including itself.
		f.eventually(func() bool { return len(leader.node.Reports()) == 3 })

		cut := time.Now()
		leader.connect(false)
		f.leader(f.others(leader)...)
		// The isolated leader's last confirmation by a majority must not be later than the partition.
		require.False(t, leader.node.Confirmed().After(cut))
		f.eventually(func() bool { _, leads := leader.node.Leadership(); return !leads })
		require.False(t, leader.node.Confirmed().After(cut))
		require.Nil(t, leader.node.Reports())
		require.Nil(t, leader.node.Peers())
	})
}

func TestFollowersViewBecomesStaleWhenItCannotReachTheLeader(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		f.eventually(func() bool { return time.Since(m.node.Confirmed()) < cluster.ConfirmationBound })
		f.board.mu.Lock()
		f.board.cut[[2]fsm.NodeID{m.id, leader.id}] = true
		f.board.mu.Unlock()
		cut := time.Now()
		f.eventually(func() bool { return time.Since(cut) > cluster.ConfirmationBound })
		require.False(t, m.node.Confirmed().After(cut))
	})
}

func TestSingleVotersViewIsAlwaysCurrent(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		f.add().start(bootstrap)
		leader := f.leader()
		before := time.Now()
		require.False(t, leader.node.Confirmed().Before(before))
	})
}

func TestLinearizableViewSucceedsOnlyOnALeaderWithAQuorum(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		commit := f.propose(leader.node, fsm.SetMaintenance{State: fsm.NoScheduling})
		v, err := leader.node.LinearizableView(t.Context())
		require.NoError(t, err)
		require.GreaterOrEqual(t, v.Index, commit.Index)
		_, err = f.others(leader)[0].node.LinearizableView(t.Context())
		require.Equal(t, cluster.NotLeader, cluster.KindOf(err))

		for _, m := range f.others(leader) {
			m.close()
		}
		_, err = leader.node.LinearizableView(t.Context())
		require.Error(t, err)
		require.True(t, cluster.KindOf(err) == cluster.NoQuorum || cluster.KindOf(err) == cluster.NotLeader, "%v", err)
	})
}

func TestNodeDoesNotCreateAClusterWithoutBootstrap(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		n := m.start()
		require.True(t, n.Fresh())
		waited := time.Now()
		f.eventually(func() bool { return time.Since(waited) > 4*fast.ElectionTimeout })
		require.True(t, n.Fresh())
		require.Zero(t, n.View().RaftTerm)
		_, leads := n.Leadership()
		require.False(t, leads)
	})
}

// After a crash, the restored view must be at most a moment out of date.
func TestViewSurvivesACrash(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		m := f.others(f.leader())[0]
		var high storage.Mark
		f.eventually(func() bool {
			_, err := storage.ReadSealed(filepath.Join(m.cfg.IdentityDir, storage.MarkFile), &high)
			// The applied index on disk can be ahead of the view, because it also counts Raft's configuration entries.
			return err == nil && high.Applied >= m.node.View().Index
		})
		crashed := filepath.Join(f.dir, "crashed")
		require.NoError(t, os.CopyFS(crashed, os.DirFS(m.dir)))
		view := m.node.View().View
		m.close()
		m.dir = crashed
		require.Equal(t, view, m.start().View().View)
	})
}

// The committed configuration is the one that a majority has stored, and it must be known immediately after a restart.
// The log may also hold a change that was never committed.
func TestCommittedVoterListExcludesUncommittedMembershipChanges(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		three := leader.node.Suffrage().Voters
		next := f.add()
		next.start()
		f.propose(leader.node, fsm.AddLearner{ExpectedConfig: leader.node.View().Config, Member: next.describe(next.cfg.Self.Incarnation)})
		leader.connect(false)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		require.Error(t, leader.node.AddNonvoter(ctx, next.id))
		require.True(t, leader.node.Suffrage().Contains(next.id))
		require.False(t, leader.node.CommittedSuffrage().Contains(next.id))
		require.ElementsMatch(t, three, leader.node.CommittedSuffrage().Voters)

		leader.close()
		n := leader.start()
		require.True(t, n.Suffrage().Contains(next.id))
		require.ElementsMatch(t, three, n.CommittedSuffrage().Voters)
		require.False(t, n.CommittedSuffrage().Contains(next.id))
	})
}

// After a restart, a Raft follower proposes an update that registers its new incarnation. If the follower applies
// entries slowly, its own view does not show the update for a while. It must not repeat the proposal during that time.
func TestSlowFollowerProposesItsMemberUpdateOnlyOnce(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		m.close()
		let := make(chan struct{})
		m.start(func(c *Config) { c.beforeApply = func() { <-let } })
		announced := func() bool {
			x, _ := leader.node.View().Member(m.id)
			return x.Incarnation == m.cfg.Self.Incarnation
		}
		f.eventually(announced)
		last := leader.node.LastIndex()
		begin := time.Now()
		f.eventually(func() bool { return time.Since(begin) > 2*time.Second })
		require.Equal(t, last, leader.node.LastIndex())
		close(let)
		f.eventually(func() bool { return m.node.View().Index >= last })
	})
}
