// This file reproduces faults that have been reported from other systems that use Raft.

package raftnode

import (
	"encoding/binary"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// Leadership is never transferred to a nonvoter. If there is no other voter, the leader keeps leading in the same term.
func TestLeadershipIsNeverTransferredToANonvoter(t *testing.T) {
	t.Run("only a learner is left", func(t *testing.T) {
		bubble(t, 1, func(t *testing.T, f *fleet) {
			leader := f.leader()
			learner := f.add()
			learner.start()
			f.admit(leader, learner)
			before, _ := leader.node.Leadership()
			require.NoError(t, leader.node.StepDown(t.Context(), "the test asks"))
			after, leads := leader.node.Leadership()
			require.True(t, leads)
			require.Equal(t, before, after)
			require.Equal(t, raft.Follower, learner.node.lib.raft.State())
			require.ErrorIs(t, learner.node.StepDown(t.Context(), "it never led"), cluster.ErrNotLeader)
		})
	})
}

// flaky is a log store whose writes can be made to fail.
type flaky struct {
	raft.LogStore
	broken atomic.Bool
	failed atomic.Uint64
}

// errFlaky is a full-disk error, which can be temporary. Any other write error makes the node exit.
var errFlaky = &fs.PathError{Op: "write", Path: storage.LogFile, Err: syscall.ENOSPC}

func (s *flaky) StoreLogs(entries []*raft.Log) error {
	if s.broken.Load() {
		s.failed.Add(1)
		return errFlaky
	}
	return s.LogStore.StoreLogs(entries)
}

func TestFollowerCatchesUpAfterReplicationFaults(t *testing.T) {
	// A follower that installs a Raft snapshot must discard all its uncommitted entries. Otherwise it
	// could replicate them if it later becomes the leader.
	t.Run("uncommitted entries", func(t *testing.T) { divergedTail(t, 50) })

	// A follower's disk is full for three seconds under load. When it has space again, the same leader must resume
	// replication immediately.
	t.Run("briefly full disk", func(t *testing.T) {
		bubble(t, 2, func(t *testing.T, f *fleet) {
			leader := f.leader()
			m := f.add()
			disk := &flaky{}
			m.start(func(c *Config) { c.WrapLog = func(s raft.LogStore) raft.LogStore { disk.LogStore = s; return disk } })
			f.admit(leader, m)
			f.promote(leader, m)
			disk.broken.Store(true)
			due := time.NewTicker(50 * time.Millisecond)
			defer due.Stop()
			for begin := time.Now(); time.Since(begin) < 3*time.Second; <-due.C {
				fill(t, leader, 1, 1)
			}
			require.NotZero(t, disk.failed.Load())
			disk.broken.Store(false)
			begin := time.Now()
			f.eventually(func() bool { return m.node.View().Index >= leader.node.View().Index })
			require.Less(t, time.Since(begin), 10*time.Second)
			_, leads := leader.node.Leadership()
			require.True(t, leads)
		})
	})
}

// After many writes and deletions, most of the file consists of free pages. A commit must not write their list, so a
// small entry costs only a few pages.
func TestCommitDoesNotWriteTheFreePageList(t *testing.T) {
	t.Run("after many deletions", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), storage.LogFile)
		bolt, err := storage.OpenBolt(path, false)
		require.NoError(t, err)
		defer bolt.Close()
		const batches, each = 40, 64
		entry := func(i int, size int) *raft.Log { return &raft.Log{Index: uint64(i), Term: 1, Data: make([]byte, size)} }
		for b := range batches {
			var entries []*raft.Log
			for i := range each {
				entries = append(entries, entry(1+b*each+i, 4<<10))
			}
			require.NoError(t, bolt.StoreLogs(entries))
		}
		require.NoError(t, bolt.DeleteRange(1, batches*each-10))
		before := bolt.Stats()
		require.Greater(t, before.FreePageN+before.PendingPageN, batches*each/2, "the file is mostly free")
		require.NoError(t, bolt.StoreLog(entry(batches*each+1, 100)))
		after := bolt.Stats()
		require.LessOrEqual(t, after.TxStats.GetPageAlloc()-before.TxStats.GetPageAlloc(), int64(64<<10))
		file, err := os.ReadFile(path)
		require.NoError(t, err)
		const freeListAt = 16 + 16 + 16 // the offset after the page header, the meta header and the root bucket
		for _, page := range []int{0, os.Getpagesize()} {
			require.Equal(t, uint64(math.MaxUint64), binary.LittleEndian.Uint64(file[page+freeListAt:]), "the list of free pages is on the disk")
		}
	})
}

// divergedTail isolates a Raft leader that has the given number of uncommitted entries. The other
// nodes then commit so many entries that the old leader needs a Raft snapshot to catch up.
func divergedTail(t *testing.T, uncommitted int) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		stale, rest, from := f.strand(uncommitted)
		leader := f.leader(rest...)
		fill(t, leader, 128, trailingLogs/128+2)
		require.NoError(t, leader.node.lib.raft.Snapshot().Error())
		for _, o := range rest {
			stale.link(o, true)
		}
		if uncommitted > trailingLogs {
			f.eventually(func() bool { return len(stale.exits) > 0 })
			require.Contains(t, <-stale.exits, cluster.ErrStoreFailed.Code)
			stale.close()
			stale.start()
		}
		f.eventually(func() bool { return stale.node.View().Index >= leader.node.View().Index })
		fill(t, f.leader(), 1, 1)
		f.eventually(func() bool { return stale.node.View().Index >= f.leader().node.View().Index })
		first, err := stale.node.replica.store.Bolt.FirstIndex()
		require.NoError(t, err)
		require.Greater(t, first, from+uint64(min(uncommitted, trailingLogs)), "an entry that was never committed is still in the log")
		require.LessOrEqual(t, len(snapshots(t, stale)), 2)
	})
}

// strand isolates the leader, and makes it append the given number of entries that are never committed.
func (f *fleet) strand(uncommitted int) (stale *member, rest []*member, from uint64) {
	f.t.Helper()
	stale = f.leader()
	rest = f.others(stale)
	for _, o := range rest {
		stale.link(o, false)
	}
	from = stale.node.lib.raft.LastIndex()
	for range uncommitted { // The test does not wait for these proposals.
		stale.node.lib.raft.Apply(proposalBytes(f.t, stale), 0)
	}
	f.eventually(func() bool {
		return stale.node.lib.raft.LastIndex() >= from+uint64(uncommitted) && stale.node.lib.raft.State() != raft.Leader
	})
	return stale, rest, from
}

// fill adds entries to the log. A rejected proposal also adds an entry, so rejections are ignored.
func fill(t testing.TB, leader *member, proposers, each int) {
	t.Helper()
	var wait sync.WaitGroup
	for range proposers {
		wait.Go(func() {
			for range each {
				_, _ = leader.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: exclusive(leader)})
			}
		})
	}
	wait.Wait()
}

// proposalBytes returns a proposal encoded as in the log.
func proposalBytes(t testing.TB, m *member) []byte {
	t.Helper()
	b, err := fsm.EncodeProposal(fsm.Proposal{Request: cluster.NewRequestID(), Command: exclusive(m)})
	require.NoError(t, err)
	return b
}
