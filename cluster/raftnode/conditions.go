// This file defines the conditions that the monitor publishes, and derives the operator's messages from them.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
)

// conditions is the result of one evaluation by the monitor. It is immutable once published. The parts of a node base
// their decisions on its typed fields, and never on the messages in public.
type conditions struct {
	// measurements are this node's own, which it sends to the leader with each ping.
	measurements reports.Measurements
	// timers are the adapted timers, and trouble is the evidence from which they were computed.
	timers  adaptive.Timers
	trouble adaptive.Trouble
	// grace is how much older than cluster.ConfirmationBound the confirmation of the view may be.
	grace time.Duration
	disk  vitals.DiskHealth
	// sick names the daemon that the leader has found to be sick, if there is one.
	sick vitals.Diagnosis

	// public is the same information in the form that views carry. It is set by conditionBoard.publish.
	public cluster.Condition
}

// conditionBoard holds the current conditions. The monitor writes it and the other parts read it, so they need no
// reference to the monitor.
type conditionBoard struct{ latest atomic.Pointer[conditions] }

func newConditionBoard(configured Timers) *conditionBoard {
	b := new(conditionBoard)
	b.publish(conditions{timers: configured.adaptable()})
	return b
}

func (b *conditionBoard) current() *conditions { return b.latest.Load() }

// publish derives the messages of c, makes it the current conditions, and returns the result.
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
