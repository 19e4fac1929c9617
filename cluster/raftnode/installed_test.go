// This file checks that a Raft snapshot received from the leader replaces the node's log, even if the
// node crashes after storing the snapshot and before deleting the log.

package raftnode

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// undeletableLog is a log store whose deletions fail.
type undeletableLog struct{ raft.LogStore }

func (undeletableLog) DeleteRange(uint64, uint64) error {
	return errors.New("the disk fails, as was ordered")
}

// A follower installs a snapshot, but its process exits before the replaced log is deleted. It must be able to restart,
// receive the later entries, and restart again.
func TestNodeRestartsAfterAnInterruptedSnapshotInstallation(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		m.close()
		leader.leaveBehind(16)
		begins, _ := leader.node.replica.store.Bolt.FirstIndex()

		n := m.start(func(c *Config) { c.WrapLog = func(s raft.LogStore) raft.LogStore { return undeletableLog{s} } })
		require.Contains(t, <-m.exits, cluster.ErrStoreFailed.Code)
		last, err := n.replica.store.Bolt.LastIndex()
		require.NoError(t, err)
		require.NotEmpty(t, snapshots(t, m))
		require.Greater(t, snapshots(t, m)[0].Index, begins)
		require.Less(t, last, begins-1, "the log of before is still there, and ends before the leader's begins")
		m.close()

		for range 2 {
			n = m.start()
			fill(t, leader, 1, 2)
			f.eventually(func() bool { return n.View().Index == leader.node.View().Index })
			require.Equal(t, leader.node.View().Epoch, n.View().Epoch)
			m.close()
		}
	})
}

// fullOnce is a log store whose disk is full for the first deletion only.
type fullOnce struct {
	raft.LogStore
	removals *atomic.Int64
}

func (f fullOnce) DeleteRange(low, high uint64) error {
	if f.removals.Add(1) == 1 {
		return diskFull
	}
	return f.LogStore.DeleteRange(low, high)
}

// A follower installs a snapshot, but cannot delete the replaced log because its disk is full for a moment. The process must keep running, and its log must
// continue after the snapshot.
func TestSnapshotInstallationSurvivesABrieflyFullDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		m.close()
		leader.leaveBehind(16)
		var removals atomic.Int64
		n := m.start(func(c *Config) { c.WrapLog = func(s raft.LogStore) raft.LogStore { return fullOnce{s, &removals} } })
		for range 2 {
			f.eventually(func() bool { return n.View().Index == leader.node.View().Index })
			require.NotEmpty(t, snapshots(t, m))
			fill(t, leader, 1, 2)
			f.eventually(func() bool { return n.View().Index == leader.node.View().Index })
			require.Equal(t, leader.node.View().Epoch, n.View().Epoch)
			m.close()
			n = m.start()
		}
		require.GreaterOrEqual(t, removals.Load(), int64(2))
	})
}

// fullAfterwards is a log store whose disk is full for the first append after a deletion.
type fullAfterwards struct {
	raft.LogStore
	full *atomic.Int32 // 0 before the first deletion, 1 while the disk is full, and 2 afterwards
}

func (f fullAfterwards) DeleteRange(low, high uint64) error {
	f.full.CompareAndSwap(0, 1)
	return f.LogStore.DeleteRange(low, high)
}

func (f fullAfterwards) StoreLogs(entries []*raft.Log) error {
	if f.full.CompareAndSwap(1, 2) {
		return diskFull
	}
	return f.LogStore.StoreLogs(entries)
}

// A former leader must replace its uncommitted log entries with those of the new leader. It deletes them, but its disk is then too full
// to write the new ones. The Raft library would keep using the deleted entries, so the process must exit and recover after a restart.
func TestNodeExitsIfItCannotReplaceConflictingEntries(t *testing.T) {
	var full atomic.Int32
	wrap := func(c *Config) { c.WrapLog = func(s raft.LogStore) raft.LogStore { return fullAfterwards{s, &full} } }
	bubble(t, 3, func(t *testing.T, f *fleet) {
		stale, rest, _ := f.strand(5)
		fill(t, f.leader(rest...), 1, 2)
		stale.close()
		stale.start(wrap)
		for _, o := range rest {
			stale.link(o, true)
		}
		f.eventually(func() bool { return len(stale.exits) > 0 })
		require.Contains(t, <-stale.exits, cluster.ErrStoreFailed.Code)
		stale.close()
		stale.start(wrap)
		fill(t, f.leader(), 1, 2)
		f.eventually(func() bool { return stale.node.View().Index == f.leader().node.View().Index })
		require.Equal(t, int32(2), full.Load())
	})
}

// A Raft follower falls behind while its disk is full. The leader's log has been compacted, but still has every entry that
// the follower lacks. Once there is space, the follower must catch up from that log at once, without being sent a snapshot.
func TestFollowerResumesWithoutASnapshotAfterAFullDisk(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		leader := w.leader()
		m := w.others(leader)[0]
		var disk badDisk
		w.kill(m)
		m.start(w.plug(m), disk.below)
		w.settle()
		leader.leaveBehind(16)
		fill(t, leader, 1, 1)
		w.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		begins, err := m.node.replica.store.Bolt.FirstIndex()
		require.NoError(t, err)
		disk.fail(diskFull)
		fill(t, leader, 1, 2)
		<-time.After(2 * time.Minute)
		require.Greater(t, disk.hits.Load(), int64(10))
		require.Less(t, disk.hits.Load(), int64(200), "it is tried less and less often")
		disk.heal()
		w.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		require.Same(t, leader, w.leader())
		require.Empty(t, m.exits)
		first, err := m.node.replica.store.Bolt.FirstIndex()
		require.NoError(t, err)
		require.Equal(t, begins, first)
	})
}

// slowAt is a log store that is slow to store one particular entry, once.
type slowAt struct {
	raft.LogStore
	index uint64
	was   *atomic.Bool
}

func (s slowAt) StoreLogs(entries []*raft.Log) error {
	if entries[0].Index == s.index && s.was.CompareAndSwap(false, true) {
		<-time.After(6 * time.Second)
	}
	return s.LogStore.StoreLogs(entries)
}

// A Raft follower installs a snapshot, and then stores the next log entry so slowly that the leader times out and resends
// it. The follower must accept the resent entry, although the preceding entry is only in the snapshot and not in its log.
func TestResentEntryIsAcceptedAfterASnapshot(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		leader := w.leader()
		m := w.others(leader)[0]
		w.kill(m)
		leader.leaveBehind(16)
		next := snapshots(t, leader)[0].Index + 1
		var slow atomic.Bool
		m.start(w.plug(m), func(c *Config) {
			c.WrapLog = func(s raft.LogStore) raft.LogStore { return slowAt{s, next, &slow} }
		})
		w.eventually(slow.Load)
		w.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		<-time.After(10 * time.Second)
		fill(t, leader, 1, 2)
		w.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		require.Empty(t, m.exits)
		first, err := m.node.replica.store.Bolt.FirstIndex()
		require.NoError(t, err)
		require.Equal(t, next, first, "it is sent one snapshot")
	})
}

// An idle node must not keep rewriting a snapshot that it has installed.
func TestInstalledSnapshotIsNotWrittenAgain(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		for _, o := range f.others(m) {
			m.link(o, false)
		}
		leader.leaveBehind(16)
		for _, o := range f.others(m) {
			m.link(o, true)
		}
		f.eventually(func() bool { return m.node.View().Index == leader.node.View().Index })
		last, err := m.node.replica.store.Bolt.LastIndex()
		require.NoError(t, err)
		require.Zero(t, last)
		was := snapshots(t, m)
		<-time.After(time.Minute)
		require.Equal(t, was, snapshots(t, m))
	})
}

// leaveBehind writes enough entries that an absent node needs a snapshot to catch up.
func (m *member) leaveBehind(entries int) {
	m.f.t.Helper()
	short := m.node.lib.raft.ReloadableConfig()
	short.TrailingLogs = 4
	require.NoError(m.f.t, m.node.lib.raft.ReloadConfig(short))
	fill(m.f.t, m, entries, 4)
	require.NoError(m.f.t, m.node.lib.raft.Snapshot().Error())
}

// This test opens each kind of Raft log that can remain if installing a snapshot is interrupted.
// Entries that the snapshot replaced must be deleted, and later ones must be kept.
func TestOpenDeletesEntriesThatASnapshotReplaced(t *testing.T) {
	const snapshotTerm = 2
	for name, c := range map[string]struct {
		terms func(i, snapshot uint64) uint64 // returns the term of entry i, or 0 if the log ends before it
		left  bool
	}{
		"it ends before the snapshot":             {terms: func(i, s uint64) uint64 { return map[bool]uint64{true: 1}[i < s-5] }},
		"it ends at the snapshot, but in another": {terms: func(i, s uint64) uint64 { return map[bool]uint64{true: 1}[i <= s] }},
		"it is another one beyond the snapshot":   {terms: func(i, s uint64) uint64 { return map[bool]uint64{true: 1}[i <= s+5] }},
		"it led to the snapshot and beyond": {left: true, terms: func(i, s uint64) uint64 {
			if i > s+5 {
				return 0
			}
			return snapshotTerm
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFleet(t).add()
			cfg := m.config()
			require.NoError(t, cfg.setDefaults())
			st, err := openStore(cfg)
			require.NoError(t, err)
			const first, snapshot = uint64(1), uint64(20)
			for i := first; c.terms(i, snapshot) > 0; i++ {
				require.NoError(t, st.Log.StoreLogs([]*raft.Log{{Index: i, Term: c.terms(i, snapshot), Type: raft.LogNoop}}))
			}
			installSnapshot(t, st, snapshot, snapshotTerm)
			require.NoError(t, st.Close())

			st, err = openStore(cfg)
			require.NoError(t, err)
			begins, err := st.Log.FirstIndex()
			require.NoError(t, err)
			require.Equal(t, c.left, begins == first)
			if !c.left {
				require.Zero(t, begins)
				require.NoError(t, st.Log.StoreLogs([]*raft.Log{{Index: snapshot + 1, Term: snapshotTerm, Type: raft.LogNoop}}))
			}
			require.NoError(t, st.Close())
			st, err = openStore(cfg)
			require.NoError(t, err)
			require.NoError(t, st.Close())
		})
	}
}

// This test installs a Raft snapshot on nodes whose logs end before, at or after the snapshot, with matching or conflicting
// terms. If the installation leaves the Raft library with outdated cached information about the log, the process must exit.
func TestInstallingASnapshotKeepsTheLogOnlyIfItMatchesTheSnapshot(t *testing.T) {
	const snapshot, snapshotTerm = uint64(20), 2
	for name, c := range map[string]struct {
		last, term  uint64 // the log's last index, and the term of its entries
		stays, ends bool
	}{
		"it ends before the snapshot":             {last: 15, term: 1},
		"it ends at the snapshot":                 {last: 20, term: 2, stays: true},
		"it ends at the snapshot, but in another": {last: 20, term: 1, ends: true},
		"it is another one beyond the snapshot":   {last: 25, term: 1, ends: true},
		"it leads to the snapshot and beyond":     {last: 25, term: 2, stays: true, ends: true},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := newFleet(t).add().config()
			require.NoError(t, cfg.setDefaults())
			st, err := openStore(cfg)
			require.NoError(t, err)
			defer func() { require.NoError(t, st.Close()) }()
			for i := uint64(1); i <= c.last; i++ {
				require.NoError(t, st.Log.StoreLogs([]*raft.Log{{Index: i, Term: c.term, Type: raft.LogNoop}}))
			}
			installSnapshot(t, st, snapshot, snapshotTerm)
			ended := false
			log := &logStore{LogStore: st.Log, now: time.Now, broken: func(error) {}, failed: func(error) {}}
			l := &installedLog{logStore: log, snapshots: st.Snapshots, stuck: func(*cluster.Error) { ended = true }}
			require.NoError(t, l.DeleteRange(1, c.last))
			require.False(t, ended && c.stays, "its leader is to hear first that the snapshot is there")
			// Read the entry at the snapshot's index, as the Raft library does before the next append or when it replicates to a follower.
			_ = l.GetLog(snapshot, &raft.Log{})
			require.Equal(t, c.ends, ended)
			first, err := l.FirstIndex()
			require.NoError(t, err)
			require.Equal(t, c.stays, first == 1)
		})
	}
}

func installSnapshot(t *testing.T, st *storage.Store, index, term uint64) {
	t.Helper()
	_, memory := raft.NewInmemTransportWithTimeout("a", time.Second)
	defer memory.Close()
	sink, err := st.Snapshots.Create(raft.SnapshotVersionMax, index, term, raft.Configuration{}, 1, memory)
	require.NoError(t, err)
	state, err := fsm.NewState().EncodeSnapshot()
	require.NoError(t, err)
	_, err = sink.Write(state)
	require.NoError(t, err)
	require.NoError(t, sink.Close())
}
