// What becomes of the log when entries of it are removed: for an installed snapshot, or for a leader's own.

package raftnode

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
)

// installedLog is the log as the library sees it. By default an installed
// snapshot leaves the entries behind it in the log, also those that were never
// committed: a node that leads later would send them to a follower that lags so
// far, as if they were.
type installedLog struct {
	*logStore
	snapshots *storage.Snapshots
	stuck     func(*cluster.Error)

	// before is the entry that the log goes on from, the last one of a snapshot that was
	// installed; nil when there is none, or the snapshot is gone.
	before atomic.Pointer[raft.Log]
	empty  atomic.Bool // the next entry is the first one

	// left is a log that a snapshot has overtaken and the disk had no room to remove; nil: none.
	left atomic.Pointer[span]
	// kept: a snapshot was installed of a part of what the log has.
	kept atomic.Bool
	// shortened: the end of the log went for entries that are not there yet.
	shortened atomic.Bool
}

// span is a range of entries, both ends included.
type span struct{ low, high uint64 }

// installed is the node's log for the library.
func (n *Node) installed() (*installedLog, error) {
	l := &installedLog{
		logStore: n.log, snapshots: n.store.Snapshots,
		stuck: func(e *cluster.Error) {
			n.fail(e)
			n.cfg.Exit(ExitStorage, e.Error())
		},
	}
	first, err := l.FirstIndex()
	if err != nil {
		return nil, err
	}
	l.empty.Store(first == 0)
	return l, l.begin(first)
}

// begin looks for what the log goes on from, by its first entry.
func (l *installedLog) begin(first uint64) error {
	if first <= 2 {
		return nil // entry 1 is in no snapshot alone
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

// IsMonotonic makes the library drop the whole log once it has installed a
// snapshot (raft.MonotonicLogStore).
func (*installedLog) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. A follower compares the entry before those that it is
// sent, and the library looks for it in the log alone. Behind an installed snapshot it is
// not there: one answer that is lost, and the follower would be sent the snapshot again.
func (l *installedLog) GetLog(index uint64, entry *raft.Log) error {
	if l.kept.Swap(false) {
		l.stuck(cluster.ErrStoreFailed.Because("a snapshot was installed of what the log has; a new start reads anew who votes by that log"))
	}
	if left := l.left.Load(); left != nil && index <= left.high {
		return raft.ErrLogNotFound
	}
	if before := l.before.Load(); before != nil && before.Index == index {
		*entry = *before
		return nil
	}
	return l.logStore.GetLog(index, entry)
}

// DeleteRange implements raft.LogStore. The library removes the beginning of the log
// behind a snapshot of its own, the end for a leader's entries, and all of it for a
// snapshot that was installed.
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
			l.stuck(cluster.ErrStoreFailed.Wrap(err, "the snapshots cannot be listed; a new start tries again"))
			return err
		}
		if meta != nil && low <= meta.Index {
			return l.overtaken(meta, low, high)
		}
	}
	err = l.logStore.DeleteRange(low, high)
	l.shortened.Store(err == nil)
	return err
}

// overtaken removes a log for a snapshot that was installed, unless it goes on from there.
// When other entries reached beyond the snapshot, the library goes on believing in the last
// one: it refuses each next append for it and is sent the snapshot again, for ever
// (hashicorp/raft#697). A new start reads the log anew.
func (l *installedLog) overtaken(snapshot *raft.SnapshotMeta, low, high uint64) error {
	var same raft.Log
	if high >= snapshot.Index {
		if err := l.logStore.GetLog(snapshot.Index, &same); err != nil {
			l.stuck(cluster.ErrStoreFailed.Wrap(err, "entry %d cannot be compared with the installed snapshot; a new start tries again", snapshot.Index))
			return err
		}
		if same.Term == snapshot.Term {
			// Only an entry beyond the snapshot can name other voters than it does. The leader is to hear first
			// that it is installed, or it would send it again.
			l.kept.Store(high > snapshot.Index)
			return nil
		}
	}
	err := l.logStore.DeleteRange(low, high)
	l.empty.Store(true)
	switch {
	case high >= snapshot.Index:
		l.stuck(cluster.ErrStoreFailed.Wrap(err,
			"the log reached entry %d, none of it committed beyond the installed snapshot of entry %d; a new start goes on from there", high, snapshot.Index))
	case err != nil:
		l.left.Store(&span{low, high})
	}
	return err
}

// StoreLogs implements raft.LogStore. The library goes on when the disk had no room
// for the removal of a log that an installed snapshot has overtaken: that is made up
// for first, or the log would have a gap between what is left of it and the entries.
// It also goes on believing in entries that it has removed when those in their place
// find no room: it would vote, and lead, by a log that it has not.
func (l *installedLog) StoreLogs(entries []*raft.Log) error {
	var err error
	if left := l.left.Load(); left != nil {
		if err = l.logStore.DeleteRange(left.low, left.high); err == nil {
			l.left.Store(nil)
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
			"the end of the log was removed, and its disk has no room for entry %d in its place; a new start goes on from there", entries[0].Index))
	}
	return err
}
