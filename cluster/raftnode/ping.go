// Control pings: a follower confirms its view and reports its health. The leader replies and stores the reports.

package raftnode

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const methodPing = "ping"

type pingRequest struct {
	Report cluster.HealthReport `cbor:"1,keyasint"`
	// Measurements are sent from feature version 8 on.
	Measurements reports.Measurements `cbor:"2,keyasint,omitzero"`
}

type pingReply struct {
	// Age is how long before this answer the leader was last confirmed by a majority.
	Age time.Duration `cbor:"1,keyasint"`
	// Index is what the leader had applied.
	Index uint64 `cbor:"2,keyasint"`
	// Assessment is zero in a calm fleet, and before feature version 8.
	Assessment reports.Assessment `cbor:"3,keyasint,omitzero"`
}

// proof returns what this reply proves for a ping sent at that time. A negative Age is ignored, so the proof is never
// later than the ping, and no guard outlives this node's last contact with the leader.
func (r pingReply) proof(sent time.Time) answer {
	return answer{at: sent.Add(-max(0, r.Age)), index: r.Index}
}

// pingLoop sends pings while another node leads. Pings run concurrently, so one lost packet does not delay
// confirmation.
func (n *Node) pingLoop() {
	changed, unsubscribe := n.life.changes.Subscribe()
	defer unsubscribe()
	room := make(chan struct{}, pingsInFlight)
	var sent sync.WaitGroup
	defer sent.Wait()
	last := time.Now()
	due := time.NewTimer(cluster.PingInterval)
	defer due.Stop()
	for {
		timed := false
		select {
		case <-n.life.running.Done():
			return
		case <-changed: // perhaps this node was given a role
		case <-due.C:
			timed = true
		}
		leader, known := n.lib.leader()
		interval := n.pingInterval(leader, known)
		if wait := interval - time.Since(last); wait > 0 && !timed {
			due.Reset(min(wait, tasks.Aligned(interval)))
			continue
		}
		last = time.Now()
		due.Reset(tasks.Aligned(interval))
		if !known || leader == n.cfg.Self.Node {
			continue
		}
		select {
		case room <- struct{}{}:
			sent.Go(func() {
				defer func() { <-room }()
				n.ping(leader)
			})
		default: // the link is dead and its pings have not timed out yet
		}
	}
}

// pingInterval is short while this node owns a role, because its guards expire without pings. It is also short while
// there is no leader, so that a new one gets a report at once. On the leader it is long: there is nobody to ping, and
// losing leadership wakes the loop.
func (n *Node) pingInterval(leader fsm.NodeID, known bool) time.Duration {
	switch {
	case known && leader == n.cfg.Self.Node:
		return leadershipIdlePoll
	case !known || n.owns():
		return cluster.PingInterval
	}
	return idlePing
}

// owns reports whether the applied view gives this process any role.
func (n *Node) owns() bool {
	v := n.replica.view()
	return slices.ContainsFunc(v.Roles, func(g fsm.RoleGrant) bool {
		return g.HeldBy(n.cfg.Self.Node, n.cfg.Self.Incarnation)
	})
}

func (n *Node) ping(leader fsm.NodeID) {
	// Take the time before sending. A reply may sit in a buffer while this process is paused, so its arrival time
	// proves nothing.
	sent := n.cfg.Now()
	ctx, cancel := context.WithTimeout(n.life.running, n.condition().ConfirmationBound())
	defer cancel()
	request := pingRequest{Report: n.report()}
	if n.replica.view().Feature >= fsm.Feature8 {
		request.Measurements = n.monitored.Load().measurements
	}
	var reply pingReply
	if err := n.cfg.Control.Call(ctx, leader, transport.FamilyControl, methodPing, request, &reply); err != nil {
		n.cfg.Logger.Debug("control ping failed", "leader", leader, "error", err)
		return
	}
	n.assessed.Store(&datedAssessment{reply.Assessment, sent})
	n.confirmed.answered(reply.proof(sent), n.replica.machine.passed.Load())
}

// handlePing succeeds only while this node leads and a majority has confirmed it.
func (n *Node) handlePing(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req pingRequest
	if err := DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	member, err := n.membership.sender(from)
	if err != nil {
		return nil, err
	}
	if req.Report.Node != member || req.Report.Incarnation != from.Hello.Incarnation {
		return nil, ErrNotPermitted.Because("node %s reported the health of node %s", member, req.Report.Node)
	}
	if _, leads := n.Leadership(); !leads {
		return nil, cluster.ErrNotLeader
	}
	now := n.cfg.Now()
	n.reports.Put(reports.Report{NodeReport: cluster.NodeReport{HealthReport: req.Report, Received: now}, Measurements: req.Measurements})
	at := n.Confirmed()
	if at.IsZero() {
		return nil, cluster.ErrNoQuorum
	}
	return pingReply{Age: max(0, now.Sub(at)), Index: n.replica.view().Index, Assessment: n.assessment(now)}, nil
}

// report is this node's own health report.
func (n *Node) report() cluster.HealthReport {
	var r cluster.HealthReport
	if f := n.reporter.Load(); f != nil {
		r = (*f)()
	}
	r.Node, r.Incarnation = n.cfg.Self.Node, n.cfg.Self.Incarnation
	v := n.replica.view()
	r.AppliedIndex = v.Index
	r.DiskFault = n.condition().DiskFault
	if v.Feature < fsm.LatestFeature() { // an older build cannot read the roles of later feature versions
		inactive := func(role fsm.Role) bool { return role.Feature() > v.Feature }
		r.RunnableRoles = slices.DeleteFunc(slices.Clone(r.RunnableRoles), inactive)
		r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(s cluster.RoleStatus) bool { return inactive(s.Role) })
	}
	return r
}

// Confirmed implements cluster.Backend. On the leader, a majority's acknowledgement counts only once the entries
// committed by then are applied. If an apply hangs, followers still acknowledge, but the view that guards read is
// stale.
func (n *Node) Confirmed() time.Time {
	if !n.life.active() {
		return time.Time{}
	}
	if v := n.life.observed.Load(); v != nil {
		return v.Confirmed
	}
	if l, leads := n.Leadership(); leads {
		at := n.cfg.Now()
		if voters := n.Suffrage().Voters; len(voters) != 1 || voters[0] != n.cfg.Self.Node { // a sole voter is its own majority
			at = n.cfg.Transport.Confirmed(l.Term, voters)
		}
		// Only this leader commits in its term, so its current commit index covers everything committed at that time.
		n.confirmed.answered(answer{at: at, index: n.lib.commitIndex()}, n.replica.machine.passed.Load())
	}
	return n.confirmed.at()
}

// Reports implements cluster.Backend.
func (n *Node) Reports() []cluster.NodeReport {
	if _, leads := n.Leadership(); !leads {
		return nil
	}
	var all []cluster.NodeReport
	for _, r := range n.reports.List() {
		all = append(all, r.NodeReport)
	}
	return append(all, cluster.NodeReport{HealthReport: n.report(), Received: n.cfg.Now()})
}
