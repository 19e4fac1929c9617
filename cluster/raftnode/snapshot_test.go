// This file tests snapshots. A restart must restore the same state, the log must stay bounded, and an installed
// snapshot must carry the membership.

package raftnode

import (
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// The defaults of the daemon's configuration must equal this package's own defaults.
func TestDefaultsMatchTheDaemonConfiguration(t *testing.T) {
	c := config.Default().Cluster
	require.Equal(t, SnapshotPolicy{}.withDefaults(), SnapshotPolicy{Entries: uint64(c.Snapshots.Entries), Bytes: uint64(c.Snapshots.Bytes), Trailing: trailingLogs})
	heartbeat, election, lease := c.Timers.Scaled()
	timers := DefaultTimers()
	require.Equal(t, timers, Timers{HeartbeatTimeout: heartbeat, ElectionTimeout: election, LeaderLeaseTimeout: lease, CommitTimeout: timers.CommitTimeout})
}

func TestNodeRestoresItsStateFromASnapshotAndTheLog(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		m.start(bootstrap)
		f.leader()
		f.propose(m.node, exclusive(m))
		require.NoError(t, m.node.lib.raft.Snapshot().Error())
		f.propose(m.node, fsm.SetMaintenance{State: fsm.NoScheduling})
		stopped := m.node
		m.close()

		cfg := m.config()
		require.NoError(t, cfg.setDefaults())
		st, err := openStore(cfg)
		require.NoError(t, err)
		require.NoError(t, st.Close())
		require.NotNil(t, st.Found.Snapshot)
		require.Equal(t, stopped.replica.machine.state.Hash(), st.Found.State.Hash())

		m.start()
		require.Equal(t, stopped.replica.view().Epoch, m.node.View().Epoch)
		f.leader()
		require.Equal(t, fsm.NoScheduling, m.node.View().Maintenance)
	})
}

func TestLogSizeStaysBounded(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		m.start(bootstrap)
		f.leader()
		var proposers sync.WaitGroup
		for range 32 {
			proposers.Go(func() {
				for range 100 {
					// A rejected proposal still adds a log entry, which is all that this test needs.
					_, _ = m.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: exclusive(m)})
				}
			})
		}
		proposers.Wait()
		require.Greater(t, m.node.lib.raft.LastIndex(), uint64(trailingLogs+2*snapshotEntries))
		f.eventually(func() bool {
			first, err := m.node.replica.store.Bolt.FirstIndex()
			return err == nil && m.node.lib.raft.LastIndex()-first < trailingLogs+snapshotEntries
		})
	})
}

func TestSnapshotIsTakenWhenTheEntryOrByteLimitIsReached(t *testing.T) {
	const many, each = 40, 100 // the number of entries, and the minimum size of each in bytes
	for name, c := range map[string]struct {
		policy SnapshotPolicy
		taken  bool
	}{
		"by entries": {SnapshotPolicy{Entries: many / 2, Bytes: 1 << 30}, true},
		"by bytes":   {SnapshotPolicy{Entries: 1 << 20, Bytes: many / 2 * each}, true},
		"by neither": {SnapshotPolicy{Entries: 1 << 20, Bytes: 1 << 30}, false},
		"by default": {SnapshotPolicy{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 0, func(t *testing.T, f *fleet) {
				m := f.add()
				m.start(bootstrap, func(cfg *Config) { cfg.Snapshots = c.policy })
				f.leader()
				require.Empty(t, snapshots(t, m))
				for range many {
					_, _ = m.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: exclusive(m)})
				}
				if c.taken {
					f.eventually(func() bool { return len(snapshots(t, m)) > 0 })
					require.Greater(t, snapshots(t, m)[0].Index, uint64(many/2))
					return
				}
				begin := time.Now()
				f.eventually(func() bool { return time.Since(begin) > 3*snapshotInterval })
				require.Empty(t, snapshots(t, m))
			})
		})
	}
}

func snapshots(t *testing.T, m *member) []*raft.SnapshotMeta {
	t.Helper()
	list, err := m.node.replica.store.Snapshots.List()
	require.NoError(t, err)
	return list
}

// A Raft follower that installs a snapshot must adopt the snapshot's configuration index. The node
// needs that index to change the membership if it later becomes the leader.
func TestFollowerLearnsTheRaftConfigurationFromAnInstalledSnapshot(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		m.close()
		var proposers sync.WaitGroup
		for range 32 {
			proposers.Go(func() {
				for range 80 {
					_, _ = leader.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: exclusive(leader)})
				}
			})
		}
		proposers.Wait()
		require.NoError(t, leader.node.lib.raft.Snapshot().Error())
		first, err := leader.node.replica.store.Bolt.FirstIndex()
		require.NoError(t, err)
		n := m.start()
		require.Less(t, n.lib.raft.LastIndex(), first, "it needs a snapshot")
		f.eventually(func() bool { return n.View().Index >= leader.node.View().Index })
		require.NotZero(t, n.replica.machine.configuredAt())
		require.Equal(t, leader.node.replica.machine.configuredAt(), n.replica.machine.configuredAt())
		require.ElementsMatch(t, leader.node.Suffrage().Voters, n.CommittedSuffrage().Voters)
		require.Equal(t, leader.node.View().Epoch, n.View().Epoch)

		f.eventually(func() bool {
			if _, leads := n.Leadership(); leads {
				return true
			}
			_ = f.leader().node.StepDown(t.Context(), "the test wants the other one")
			return false
		})
		next := f.add()
		next.start()
		f.admit(m, next)
		require.Contains(t, n.Suffrage().Nonvoters, next.id)
	})
}

// An installed snapshot counts as applied only when the state machine has restored it, and then up to its last index.
func TestInstalledSnapshotCountsAsAppliedOnlyOnceRestored(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		f.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		old := m.node.View().Index
		m.close()
		short := leader.node.lib.raft.ReloadableConfig()
		short.TrailingLogs = 4 // The leader keeps fewer entries than the follower lacks, so it must send a snapshot.
		require.NoError(t, leader.node.lib.raft.ReloadConfig(short))
		fill(t, leader, 16, 4)
		next := f.add()
		f.propose(leader.node, fsm.AddLearner{ExpectedConfig: leader.node.View().Config, Member: next.describe(cluster.NewIncarnationID())})
		require.NoError(t, leader.node.AddNonvoter(t.Context(), next.id))
		require.NoError(t, leader.node.lib.raft.Snapshot().Error())
		configured := leader.node.replica.machine.configuredAt()
		require.Greater(t, configured, leader.node.View().Index, "the change of the membership is its last entry")

		held, let, free := make(chan struct{}), make(chan struct{}), make(chan struct{})
		n := m.start(func(c *Config) {
			c.Applied = func(index uint64, _ [32]byte) {
				if index <= old {
					return
				}
				select {
				case held <- struct{}{}:
					<-let
				case <-free:
				}
			}
		})
		<-held
		<-time.After(2 * cluster.ConfirmationBound)
		passed, mark, confirmed, view := n.replica.machine.passed.Load(), n.replica.store.High.Load().Applied, n.Confirmed(), n.View().Index
		let <- struct{}{}
		<-held // The state machine is now blocked while it applies the entry that registers the restarted process.
		restored := n.replica.machine.passed.Load()
		close(free)
		let <- struct{}{}
		require.LessOrEqual(t, view, old)
		require.Less(t, passed, configured, "applied is what the state machine has")
		require.Less(t, mark, configured)
		require.Zero(t, confirmed, "its view is that of before")

		require.Equal(t, configured, restored, "its last entry is no command, and counts as well")
		f.eventually(func() bool { return n.View().Index == leader.node.View().Index })
		f.eventually(func() bool { return time.Since(n.Confirmed()) <= cluster.ConfirmationBound })
	})
}

// The index of the newest snapshot must be known even while its state cannot be read, because it determines how much of
// the log is deleted.
func TestLatestSnapshotIndexSurvivesAnUnreadableStateFile(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fleet) {
		m := f.leader()
		for range 2 {
			fill(t, m, 1, 4)
			require.NoError(t, m.node.lib.raft.Snapshot().Error())
		}
		want := snapshots(t, m)[0]
		state := filepath.Join(m.cfg.Dir, storage.SnapshotsDir, want.ID, storage.StateFile)
		require.NoError(t, os.Remove(state))
		require.NoError(t, os.Mkdir(state, 0o700))
		_, err := m.node.replica.store.Snapshots.List()
		require.ErrorIs(t, err, syscall.EISDIR)
		got, err := m.node.replica.store.Snapshots.Newest()
		require.NoError(t, err)
		require.Equal(t, &raft.SnapshotMeta{ID: want.ID, Term: want.Term, Index: want.Index}, got)
	})
}

func TestSnapshotIsDiscardedIfItCannotBeReadBack(t *testing.T) {
	state := fsm.NewState()
	b, err := state.EncodeSnapshot()
	require.NoError(t, err)
	require.NoError(t, encoded{bytes: b, hash: state.Hash()}.verify())
	require.Error(t, encoded{bytes: b[:len(b)-1], hash: state.Hash()}.verify())
	require.Error(t, encoded{bytes: b, hash: [32]byte{1}}.verify())
}
