// This file defines the Planner interface, and implements it with package cluster/placement.

package actors

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/placement"
	"github.com/forgeyard/forgeyard/fsm"
)

// Planner decides which process owns which role. A Planner serves one leadership, and may keep state for its duration.
// It is called from a single goroutine.
type Planner interface {
	// Plan returns the commands to propose now, in order.
	Plan(view cluster.View, reports []cluster.NodeReport, now time.Time) []fsm.Command
	// Settled reports whether Plan would return the same commands after all pending timeouts and backoffs
	// expire. If so, the leader need not call Plan again until the view changes or Config.Reload elapses.
	Settled(view cluster.View, reports []cluster.NodeReport) bool
}

// Placement is the Planner that daemons use. It keeps state only for the current leadership.
type Placement struct {
	self fsm.NodeID
	now  func() time.Time

	mu      sync.Mutex
	since   time.Time // when this leadership began
	backoff placement.Backoff
}

// NewPlacement returns the role planner for the given node. The clock function must return times with a monotonic reading.
func NewPlacement(self fsm.NodeID, now func() time.Time) *Placement {
	return &Placement{self: self, now: now}
}

// Begin resets the planner for a new leadership and returns it. Use it as Config.NewPlanner.
func (p *Placement) Begin() Planner {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.since, p.backoff = p.now(), placement.Backoff{}
	return p
}

// Plan implements Planner.
func (p *Placement) Plan(view cluster.View, reports []cluster.NodeReport, now time.Time) []fsm.Command {
	p.mu.Lock()
	defer p.mu.Unlock()
	cmds, next := placement.Plan(placement.Input{
		View: view.View, Self: p.self, Reports: reports, Now: now, LeadingSince: p.since, Backoff: p.backoff, Condition: view.Condition,
	})
	p.backoff = next
	return cmds
}

// Settled implements Planner.
func (p *Placement) Settled(view cluster.View, reports []cluster.NodeReport) bool {
	return placement.Settled(placement.Input{View: view.View, Self: p.self, Reports: reports})
}

// Delays returns, for status reports, the backoffs during which a role will not be assigned to a particular node.
func (p *Placement) Delays() []placement.Delay {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.backoff.Delays(p.now())
}
