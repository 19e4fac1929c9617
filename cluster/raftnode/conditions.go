// This file defines the summary of a node's health that the monitor publishes, and derives the operator's messages from
// it.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
)

// conditions is a summary of the node's health, which the monitor computes periodically. It is immutable
// once published. Its field `public` holds messages for people; code must use the typed fields instead.
type conditions struct {
	// measurements are this node's own health measurements, which it sends to the leader with each ping.
	measurements reports.Measurements
	// The field "timers" holds the Raft timeouts, adjusted for slow disks and pauses. The field "trouble"
	// holds the measurements behind that adjustment.
	timers  adaptive.Timers
	trouble adaptive.Trouble
	// grace is extra time for which this node trusts its view after the quorum's last confirmation. It is added to cluster.ConfirmationBound.
	grace time.Duration
	disk  vitals.DiskHealth
	// sick names the daemon, if any, that the leader has found to be much slower than the others.
	sick vitals.Diagnosis

	// public is this struct converted to a cluster.Condition, for inclusion in views. It is set by conditionBoard.publish.
	public cluster.Condition
}

// conditionBoard holds the latest summary of the node's health. The monitor writes it and the other parts read it, so
// they need no reference to the monitor.
type conditionBoard struct{ latest atomic.Pointer[conditions] }

func newConditionBoard(configured Timers) *conditionBoard {
	b := new(conditionBoard)
	b.publish(conditions{timers: configured.adaptable()})
	return b
}

func (b *conditionBoard) current() *conditions { return b.latest.Load() }

// publish fills in the human-readable messages of c, stores c for other goroutines to read, and returns the stored
// value.
func (b *conditionBoard) publish(c conditions) *conditions {
	c.public = cluster.Condition{
		Grace:     c.grace,
		Patience:  adaptive.Describe(c.trouble, c.timers),
		DiskFault: c.disk.Describe(),
		Sick:      c.sick.Node,
		Sickness:  c.sick.Reason,
	}
	b.latest.Store(&c)
	return &c
}
