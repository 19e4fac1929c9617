// Periodic storage work: flushing the high-water mark, and taking snapshots by log size and by time.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/tasks"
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

// markLoop flushes the high-water mark once per markInterval, and at once after a membership change. It also takes the
// snapshots that are due by time or by bytes.
func (n *Node) markLoop() {
	tick := tasks.NewTicker(markInterval)
	defer tick.Stop()
	config := n.machine.current().Config
	period := time.NewTicker(snapshotPeriod)
	defer period.Stop()
	for {
		select {
		case <-n.stop.Done():
			return
		case <-period.C:
			n.snapshot()
			continue
		case <-n.volume.full:
			n.snapshot()
			continue
		case <-tick.C:
		case <-n.remark:
			was := config
			if config = n.machine.current().Config; config == was {
				continue
			}
		}
		if err := n.flushMark(); err != nil {
			n.cfg.Logger.Warn("high-water mark not written", "code", cluster.ErrStoreFailed.Code, "error", err)
		}
	}
}

// markRevocation is the only write of the mark that an apply waits for. A restart replays the log up to the mark, so a
// node that has refused a credential would otherwise accept it again, if it were killed and started without a leader.
func (n *Node) markRevocation(index uint64) {
	n.store.High.RaiseApplied(index)
	if err := n.flushMark(); err != nil {
		n.cfg.Logger.Warn("high-water mark not written", "code", cluster.ErrStoreFailed.Code, "error", err)
	}
}

// flushMark writes the high-water mark under the watchdog's timer. A disk that hangs here would also hang when a term
// is saved, and an idle node may have no append that would reveal it.
func (n *Node) flushMark() error {
	defer n.log.otherWrites.start(n.cfg.Now())()
	return n.store.High.Flush()
}

// snapshot compacts the log if anything has changed since the last snapshot. The byte count is reset even if the
// snapshot fails, so that a failing disk is retried after another Bytes of entries and not at every write.
func (n *Node) snapshot() {
	n.volume.reset()
	if index := n.machine.current().Index; n.snapshotAt.Swap(index) == index {
		return
	}
	if err := n.lib.snapshot(n.stop); err != nil {
		n.cfg.Logger.Warn("snapshot not taken", "error", err)
	}
}
