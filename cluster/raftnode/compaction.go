// This file decides when to take a snapshot, which compacts the log.

package raftnode

import (
	"context"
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

// logGrowth counts the log bytes written since the last snapshot. That is needed because the Raft library counts
// entries only, and entries differ in size by two orders of magnitude.
type logGrowth struct {
	limit uint64
	bytes atomic.Uint64
	full  chan struct{} // receives a value when the log has grown by the byte limit; its capacity is 1
}

func newLogGrowth(limit uint64) *logGrowth {
	return &logGrowth{limit: limit, full: make(chan struct{}, 1)}
}

func (v *logGrowth) wrote(entries []*raft.Log) {
	size := uint64(0)
	for _, e := range entries {
		size += uint64(len(e.Data))
	}
	if v.bytes.Add(size) >= v.limit {
		wake(v.full)
	}
}

func (v *logGrowth) reset() { v.bytes.Store(0) }

// compaction triggers Raft snapshots based on elapsed time and on the log's size in bytes. The Raft library
// itself triggers them based on the number of entries. No other component of the node refers to compaction.
type compaction struct {
	replica *replica
	lib     *library
	growth  *logGrowth

	// lastIndex is the applied index at which the last snapshot was requested.
	lastIndex uint64
}

func newCompaction(r *replica, lib *library, growth *logGrowth) *compaction {
	return &compaction{replica: r, lib: lib, growth: growth}
}

func (c *compaction) start() { c.replica.life.loops.Go(c.run) }

func (c *compaction) run() {
	running := c.replica.life.running
	period := time.NewTicker(snapshotPeriod)
	defer period.Stop()
	for {
		select {
		case <-running.Done():
			return
		case <-period.C:
		case <-c.growth.full:
		}
		c.snapshot(running)
	}
}

// snapshot takes a Raft snapshot to compact the log, unless nothing has changed since the last one. It resets
// the count of log bytes even on failure. Otherwise, with a failing disk, every write would trigger another try.
func (c *compaction) snapshot(ctx context.Context) {
	c.growth.reset()
	index := c.replica.view().Index
	if index == c.lastIndex {
		return
	}
	c.lastIndex = index
	if err := c.lib.snapshot(ctx); err != nil {
		c.replica.cfg.Logger.Warn("the Raft snapshot could not be taken", "error", err)
	}
}
