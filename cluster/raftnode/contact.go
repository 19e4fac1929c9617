// This file tracks what a node learns from its peers: whether its own view is current, what each peer
// reports about its health, and how the leader rates that health.

package raftnode

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// contact keeps this node in touch with the leader. It registers this process with the cluster after each start (announce.go), and exchanges pings that
// confirm the view and carry health reports (ping.go).
type contact struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	leadership *leadership
	membership *membership
	proposer   *proposer
	conditions *conditionBoard

	confirmation *confirmation
	// reports holds the newest report of each other member while this node leads.
	reports *reports.Store
	// reporter is the function that was passed to Node.SetReporter.
	reporter atomic.Pointer[func() cluster.HealthReport]
	// assessed is the leader's latest assessment of the members' health. A leader computes it, and a follower takes it
	// from the reply to its last ping.
	assessed atomic.Pointer[datedAssessment]
	// founded is set once this process has proposed InitCluster. Only announceLoop uses it.
	founded bool
}

type datedAssessment struct {
	reports.Assessment
	at time.Time
}

func newContact(p *proposer, confirmed *confirmation) *contact {
	l := p.membership.leadership
	return &contact{
		cfg: p.cfg, life: p.life, replica: p.replica, lib: p.lib, leadership: l, membership: p.membership, proposer: p,
		conditions: l.conditions, confirmation: confirmed, reports: p.reports,
	}
}

func (c *contact) start() {
	c.cfg.Control.Handle(transport.FamilyControl, methodPing, c.handlePing)
	c.life.loops.Go(c.pingLoop)
	c.life.loops.Go(c.announceLoop)
}

// confirmedAt returns the latest time at which this node's view was provably current, or zero if there is none.
//
// On the leader, a majority's acknowledgement counts only once the entries that were committed by then are applied. If
// an apply hangs, the followers still acknowledge, but the view that guards read is stale.
func (c *contact) confirmedAt() time.Time {
	if !c.life.active() {
		return time.Time{}
	}
	if v := c.life.observed.Load(); v != nil {
		return v.Confirmed
	}
	if l, leads := c.leadership.current(); leads {
		at := c.cfg.Now()
		voters := c.lib.suffrage().Voters
		if soleVoter := len(voters) == 1 && voters[0] == c.cfg.Self.Node; !soleVoter {
			at = c.cfg.Transport.Confirmed(l.Term, voters)
		}
		// It is safe to use the current commit index, although the majority acknowledged earlier, at the time
		// `at`. Only this leader commits in its term, so the index includes everything that was committed by then.
		c.confirmation.answered(answer{at: at, index: c.lib.commitIndex()}, c.replica.machine.passed.Load())
	}
	return c.confirmation.at()
}

// ownsRole reports whether the applied view gives this process any role.
func (c *contact) ownsRole() bool {
	return slices.ContainsFunc(c.replica.view().Roles, func(g fsm.RoleGrant) bool {
		return g.HeldBy(c.cfg.Self.Node, c.cfg.Self.Incarnation)
	})
}

// report returns this node's own health report.
func (c *contact) report() cluster.HealthReport {
	var r cluster.HealthReport
	if f := c.reporter.Load(); f != nil {
		r = (*f)()
	}
	view := c.replica.view()
	r.Node, r.Incarnation = c.cfg.Self.Node, c.cfg.Self.Incarnation
	r.AppliedIndex = view.Index
	r.DiskFault = c.conditions.current().public.DiskFault
	if view.Feature < fsm.LatestFeature() {
		// Leave out roles whose feature version is not active yet, because a leader with an older binary could not decode them.
		inactive := func(role fsm.Role) bool { return role.Feature() > view.Feature }
		r.RunnableRoles = slices.DeleteFunc(slices.Clone(r.RunnableRoles), inactive)
		r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(s cluster.RoleStatus) bool { return inactive(s.Role) })
	}
	return r
}

// allReports returns the newest report of every member, including this node. It returns nil if this node does not lead.
func (c *contact) allReports() []cluster.NodeReport {
	if !c.leadership.leads() {
		return nil
	}
	var all []cluster.NodeReport
	for _, r := range c.reports.List() {
		all = append(all, r.NodeReport)
	}
	return append(all, cluster.NodeReport{HealthReport: c.report(), Received: c.cfg.Now()})
}

// assess decides which daemon, if any, is too slow or has paused recently, from the members' reports and this node's
// own measurements.
func (c *contact) assess(own reports.Measurements, now time.Time) {
	self := reports.Report{NodeReport: cluster.NodeReport{HealthReport: c.report(), Received: now}, Measurements: own}
	c.setAssessment(reports.Assess(c.replica.view(), append(c.reports.List(), self), now), now)
}

func (c *contact) setAssessment(a reports.Assessment, at time.Time) {
	c.assessed.Store(&datedAssessment{a, at})
}

// assessment returns the leader's newest assessment of the members' health, or a zero one if that has expired.
func (c *contact) assessment(now time.Time) reports.Assessment {
	if a := c.assessed.Load(); a != nil && now.Sub(a.at) <= reports.AssessmentLife {
		return a.Assessment
	}
	return reports.Assessment{}
}
