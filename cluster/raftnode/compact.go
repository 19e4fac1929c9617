// Periodic storage work: flushing the high-water mark, and taking snapshots by log size and by time.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// SnapshotPolicy says when the log is compacted: when Entries or Bytes is reached, and at least every two minutes if
// anything has changed. Zero fields take the defaults.
type SnapshotPolicy struct {
	Entries uint64 // log entries since the last snapshot; default 1024
	Bytes   uint64 // bytes of log entries since the last snapshot; default 2 MiB
	// Trailing is how many entries are kept after compaction, so that a slightly lagging follower needs no snapshot;
	// default 1024.
	Trailing uint64
}

func (p SnapshotPolicy) withDefaults() SnapshotPolicy {
	if p.Entries == 0 {
		p.Entries = snapshotEntries
	}
	if p.Bytes == 0 {
		p.Bytes = snapshotBytes
	}
	if p.Trailing == 0 {
		p.Trailing = trailingLogs
	}
	return p
}

// volume counts the log bytes written since the last snapshot. The library
// counts entries only, and entries differ in size by two orders of magnitude.
type volume struct {
	limit uint64
	bytes atomic.Uint64
	full  chan struct{} // holds a value once the limit is reached; capacity 1
}

func (v *volume) wrote(entries []*raft.Log) {
	size := uint64(0)
	for _, e := range entries {
		size += uint64(len(e.Data))
	}
	if v.bytes.Add(size) < v.limit {
		return
	}
	select {
	case v.full <- struct{}{}:
	default: // a notification is already pending
	}
}

func (v *volume) reset() { v.bytes.Store(0) }

// snapshot compacts the log if anything has changed since the last snapshot. The byte count is reset even if the
// snapshot fails, so that a failing disk is retried after another Bytes of entries and not at every write.
func (n *Node) snapshot() {
	n.volume.reset()
	if index := n.replica.view().Index; n.snapshotAt.Swap(index) == index {
		return
	}
	if err := n.lib.snapshot(n.life.running); err != nil {
		n.cfg.Logger.Warn("snapshot not taken", "error", err)
	}
}

func (n *Node) compactLoop() {
	period := time.NewTicker(snapshotPeriod)
	defer period.Stop()
	for {
		select {
		case <-n.life.running.Done():
			return
		case <-period.C:
		case <-n.volume.full:
		}
		n.snapshot()
	}
}
