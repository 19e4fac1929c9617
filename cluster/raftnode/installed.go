// This file works around bugs in hashicorp/raft's handling of the log. They occur when a snapshot is installed, or when
// a leader overwrites the log's last entries. Each workaround names the upstream change that would make it unnecessary.

package raftnode

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
)

// installedLog wraps the log store to discard stale entries when a snapshot is installed. By default the Raft library keeps them, including
// ones that were never committed. If this node later became leader, it would send those to a lagging follower as if they were committed.
type installedLog struct {
	*logStore
	snapshots *storage.Snapshots
	stuck     func(*cluster.Error)

	// before holds the index and term of the entry just before the start of the log. They come from an
	// installed Raft snapshot. It is nil if no snapshot on disk ends at that entry.
	before atomic.Pointer[raft.Log]
	empty  atomic.Bool // empty is true if the Raft log has no entries. The next append then defines the log's start, and must update `before`.

	// undeleted is the range of obsolete log entries that could not be deleted after a Raft snapshot was
	// installed, because the disk was full. It is nil if there are none.
	undeleted atomic.Pointer[span]
	// kept is set if the log was not deleted after installing a snapshot, because the snapshot covers only a prefix of it.
	kept atomic.Bool
	// shortened is true while the log's last entries have been deleted and their replacements are not stored yet.
	shortened atomic.Bool
}

// span is an inclusive range of log indexes.
type span struct{ low, high uint64 }

// newInstalledLog wraps the log store for use by the Raft library. The wrapper calls "stuck" if the
// library gets into a state from which only a restart of the process can recover.
func newInstalledLog(log *logStore, snapshots *storage.Snapshots, stuck func(*cluster.Error)) (*installedLog, error) {
	l := &installedLog{logStore: log, snapshots: snapshots, stuck: stuck}
	first, err := l.FirstIndex()
	if err != nil {
		return nil, err
	}
	l.empty.Store(first == 0)
	return l, l.begin(first)
}

// begin looks for the Raft snapshot that ends just before the log's first index. It stores that snapshot's index and term in l.before.
func (l *installedLog) begin(first uint64) error {
	if first <= 2 {
		return nil // A snapshot before this log would have to end at entry 1 or earlier, which never happens.
	}
	all, err := l.snapshots.All()
	if err != nil {
		return err
	}
	for _, s := range all {
		if s.Err == nil && s.Meta.Index == first-1 {
			l.before.Store(&raft.Log{Index: s.Meta.Index, Term: s.Meta.Term})
		}
	}
	return nil
}

// IsMonotonic implements raft.MonotonicLogStore. It makes the library delete the whole log after installing a snapshot.
func (*installedLog) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. Before each append, the Raft library looks up the preceding entry in the follower's
// log. Just after a snapshot is installed, that entry is missing, so GetLog supplies it from l.before. Otherwise one lost
// reply would make the leader resend the snapshot. This workaround can go once the library also checks its last snapshot.
func (l *installedLog) GetLog(index uint64, entry *raft.Log) error {
	if l.kept.Swap(false) {
		l.stuck(cluster.ErrStoreFailed.Because("an installed Raft snapshot covers only part of the log; a restart is needed to reread the voters from the log"))
	}
	if undeleted := l.undeleted.Load(); undeleted != nil && index <= undeleted.high {
		return raft.ErrLogNotFound
	}
	if before := l.before.Load(); before != nil && before.Index == index {
		*entry = *before
		return nil
	}
	return l.logStore.GetLog(index, entry)
}

// DeleteRange implements raft.LogStore. The library calls it in three cases: for a prefix, after taking a snapshot;
// for a suffix that conflicts with the leader's entries; and for the whole log, after installing a snapshot.
func (l *installedLog) DeleteRange(low, high uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	last, err := l.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	if high < last {
		return l.logStore.DeleteRange(low, high)
	}
	if low <= first {
		meta, err := l.snapshots.Newest()
		if err != nil {
			l.stuck(cluster.ErrStoreFailed.Wrap(err, "the Raft snapshots cannot be listed; the daemon tries again when it restarts"))
			return err
		}
		if meta != nil && low <= meta.Index {
			return l.deleteAfterSnapshot(meta, low, high)
		}
	}
	err = l.logStore.DeleteRange(low, high)
	l.shortened.Store(err == nil)
	return err
}

// deleteAfterSnapshot deletes the log after a snapshot is installed, unless the log contains the snapshot's last entry. If the log had conflicting
// entries up to the snapshot's index, the process must exit, so that a restart rereads the log. Otherwise the Raft library would keep the last
// conflicting entry cached, reject every append, and receive the snapshot again forever. The exit can be removed when hashicorp/raft#697 is fixed.
func (l *installedLog) deleteAfterSnapshot(snapshot *raft.SnapshotMeta, low, high uint64) error {
	var same raft.Log
	if high >= snapshot.Index {
		if err := l.logStore.GetLog(snapshot.Index, &same); err != nil {
			l.stuck(cluster.ErrStoreFailed.Wrap(err, "Raft log entry %d cannot be compared with the installed snapshot; "+
				"the daemon tries again when it restarts", snapshot.Index))
			return err
		}
		if same.Term == snapshot.Term {
			// The Raft library rereads the log entries after the snapshot only on a restart, and they may change the set of voters. So if there are
			// any, the process must exit. It does so at the next GetLog, because the leader would resend the snapshot if it got no reply first.
			l.kept.Store(high > snapshot.Index)
			return nil
		}
	}
	err := l.logStore.DeleteRange(low, high)
	l.empty.Store(true)
	switch {
	case high >= snapshot.Index:
		l.stuck(cluster.ErrStoreFailed.Wrap(err,
			"the log reached entry %d, none of it committed beyond the installed snapshot of entry %d; a restart continues from there", high, snapshot.Index))
	case err != nil:
		l.undeleted.Store(&span{low, high})
	}
	return err
}

// StoreLogs implements raft.LogStore. It handles two failures on a full disk that the library ignores, and can be
// removed when the library handles them.
//
// If a log that a snapshot replaced could not be deleted, the deletion is retried first. Otherwise there would be a gap
// between the old entries and the new ones.
//
// If the log's last entries were deleted and their replacements cannot be stored, the process exits. The library still
// caches the last deleted entry, so it would vote and lead on the basis of entries that it no longer has.
func (l *installedLog) StoreLogs(entries []*raft.Log) error {
	var err error
	if undeleted := l.undeleted.Load(); undeleted != nil {
		if err = l.logStore.DeleteRange(undeleted.low, undeleted.high); err == nil {
			l.undeleted.Store(nil)
		}
	}
	if err == nil && l.empty.Load() {
		if err = l.begin(entries[0].Index); err == nil {
			l.empty.Store(false)
		}
	}
	if err == nil {
		err = l.logStore.StoreLogs(entries)
	}
	if l.shortened.Swap(false) && err != nil {
		l.stuck(cluster.ErrStoreFailed.Wrap(err,
			"the end of the log was removed, and its disk has no room for entry %d in its place; a restart continues from there", entries[0].Index))
	}
	return err
}
