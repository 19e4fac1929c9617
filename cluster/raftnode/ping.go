// This file implements pings. A follower sends them to confirm its view and report its health, and the leader stores
// the reports.

package raftnode

import (
	"context"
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
	// Measurements holds the sender's health measurements.
	Measurements reports.Measurements `cbor:"2,keyasint,omitzero"`
}

type pingReply struct {
	// Age is the time between the leader's last confirmation by a majority and this reply.
	Age time.Duration `cbor:"1,keyasint"`
	// Index is the leader's applied index.
	Index uint64 `cbor:"2,keyasint"`
	// Assessment is the leader's evaluation of the members' health. It is zero if no daemon is too slow or has paused
	// recently.
	Assessment reports.Assessment `cbor:"3,keyasint,omitzero"`
}

// proof returns the time at which the leader's view was last known to be current, which is the ping's send time minus r.Age. A
// negative Age counts as zero. It would otherwise extend the validity of this node's guards beyond what the ping has proved.
func (r pingReply) proof(sent time.Time) answer {
	return answer{at: sent.Add(-max(0, r.Age)), index: r.Index}
}

// pingLoop sends pings while another node leads. Pings run concurrently, so one lost packet does not delay
// confirmation.
func (c *contact) pingLoop() {
	changed, unsubscribe := c.life.changes.Subscribe()
	defer unsubscribe()
	slots := make(chan struct{}, pingsInFlight)
	var sent sync.WaitGroup
	defer sent.Wait()
	last := time.Now()
	due := time.NewTimer(cluster.PingInterval)
	defer due.Stop()
	for {
		timed := false
		select {
		case <-c.life.running.Done():
			return
		case <-changed: // Wake up when the view changes, because this node may have been assigned a role.
		case <-due.C:
			timed = true
		}
		leader, known := c.lib.leader()
		interval := c.pingInterval(leader, known)
		if wait := interval - time.Since(last); wait > 0 && !timed {
			due.Reset(min(wait, tasks.Aligned(interval)))
			continue
		}
		last = time.Now()
		due.Reset(tasks.Aligned(interval))
		if !known || leader == c.cfg.Self.Node {
			continue
		}
		select {
		case slots <- struct{}{}:
			sent.Go(func() {
				defer func() { <-slots }()
				c.ping(leader)
			})
		default: // Skip this ping: too many earlier ones are still unanswered, because the link is down.
		}
	}
}

// pingInterval returns the time between this node's pings to the leader. The interval is short in two cases. A node that
// owns a role needs frequent pings to keep its guards valid. A node that knows no leader must send its health report as soon
// as one is elected. The leader itself sends no pings and uses a long interval; its loop is woken if it loses leadership.
func (c *contact) pingInterval(leader fsm.NodeID, known bool) time.Duration {
	switch {
	case known && leader == c.cfg.Self.Node:
		return leadershipIdlePoll
	case !known || c.ownsRole():
		return cluster.PingInterval
	}
	return idlePing
}

func (c *contact) ping(leader fsm.NodeID) {
	// Take the time before sending. A reply may sit in a buffer while this process is paused, so its arrival time
	// proves nothing.
	sent := c.cfg.Now()
	ctx, cancel := context.WithTimeout(c.life.running, c.conditions.current().public.ConfirmationBound())
	defer cancel()
	request := pingRequest{Report: c.report(), Measurements: c.conditions.current().measurements}
	var reply pingReply
	if err := c.cfg.Control.Call(ctx, leader, transport.FamilyControl, methodPing, request, &reply); err != nil {
		c.cfg.Logger.Debug("control ping failed", "leader", leader, "error", err)
		return
	}
	c.setAssessment(reply.Assessment, sent)
	c.confirmation.answered(reply.proof(sent), c.replica.machine.passed.Load())
}

// handlePing stores a follower's report and answers its ping. It succeeds only while this node leads and a majority has
// confirmed it.
func (c *contact) handlePing(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req pingRequest
	if err := DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	member, err := c.membership.sender(from)
	if err != nil {
		return nil, err
	}
	if req.Report.Node != member || req.Report.Incarnation != from.Hello.Incarnation {
		return nil, ErrNotPermitted.Because("node %s sent a health report for a different node, %s", member, req.Report.Node)
	}
	if !c.leadership.leads() {
		return nil, cluster.ErrNotLeader
	}
	now := c.cfg.Now()
	c.reports.Put(reports.Report{NodeReport: cluster.NodeReport{HealthReport: req.Report, Received: now}, Measurements: req.Measurements})
	at := c.confirmedAt()
	if at.IsZero() {
		return nil, cluster.ErrNoQuorum
	}
	return pingReply{Age: max(0, now.Sub(at)), Index: c.replica.view().Index, Assessment: c.assessment(now)}, nil
}
