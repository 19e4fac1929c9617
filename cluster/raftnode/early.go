// The engine's side of early election: its Raft state, the suspicion votes between voters, and starting a campaign.

package raftnode

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const methodTestify = "testify"

type testifyRequest struct{}

// consensus adapts Node to early.Engine and rafttransport.Engine.
type consensus struct{ n *Node }

// Standing implements early.Engine. It reads the term before and after the other fields, so that Follows is true only
// if they all belong to one term.
func (c consensus) Standing() early.Standing {
	n := c.n
	term := n.lib.term()
	s := early.Standing{Term: term, Voters: n.Suffrage().Voters, Position: n.lib.lastPosition()}
	leader, known := n.lib.leader()
	if known {
		s.Leader = leader
		if m, member := n.replica.view().Member(leader); member {
			s.Incarnation = m.Incarnation
		}
		s.Appended = later(n.cfg.Transport.Heard(leader), n.lib.lastContact())
		if n.replica.log.logWrite.since.Load() != nil {
			s.Appended = n.cfg.Now() // an append is being written, which will change the log position and so the choice of candidate
		}
	}
	canLead := n.life.active() && !n.conditions.current().disk.Faulty()
	s.Follows = known && canLead && c.Follows(term)
	return s
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Ask implements early.Engine.
func (c consensus) Ask(ctx context.Context, voter fsm.NodeID) (early.Testimony, error) {
	var t early.Testimony
	err := c.n.cfg.Control.Call(ctx, voter, transport.FamilyControl, methodTestify, testifyRequest{}, &t)
	return t, CallError(err)
}

var errLeaderBack = errors.New("the leader appends again, or the term has passed")

// Campaign implements early.Engine. It rechecks the leader first, but cannot see an append that arrives between that
// check and the library's main loop taking the request. ctx limits that window.
func (c consensus) Campaign(ctx context.Context, was early.Standing) error {
	s := c.Standing()
	if !s.Follows || s.Term != was.Term || s.Leader != was.Leader || s.Appended.After(was.Appended) {
		return errLeaderBack
	}
	return c.n.cfg.Transport.Campaign(ctx)
}

// handleTestify returns this node's suspicion vote. Only voters may ask.
func (n *Node) handleTestify(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req testifyRequest
	if err := DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	voter, err := n.membership.sender(from)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(n.Suffrage().Voters, voter) {
		return nil, ErrNotPermitted.Because("node %s has no vote", voter)
	}
	return n.early.Testify(), nil
}

// watchLeader starts early election, if it is configured.
func (n *Node) watchLeader() {
	if n.cfg.Early == nil {
		return
	}
	n.early = early.New(n.cfg.Self.Node, consensus{n}, *n.cfg.Early, n.cfg.Logger, n.cfg.Now)
	n.cfg.Control.Handle(transport.FamilyControl, methodTestify, n.handleTestify)
	n.life.loops.Go(func() { n.early.Run(n.life.running) })
}

// Follows implements rafttransport.Engine.
func (c consensus) Follows(term uint64) bool {
	return c.n.lib.followsIn(term)
}

// RefusesPreVote implements rafttransport.Engine.
func (c consensus) RefusesPreVote(term uint64) bool {
	stored := c.n.replica.log.stableStored.Load()
	if stored == nil {
		return false
	}
	age, monitored := c.n.cfg.Now().Sub(*stored), c.n.conditions.current()
	if monitored.trouble.Patient() && c.n.replica.view().Feature < fsm.Feature8 {
		// An older build never waits long enough for a slow vote, and each vote for it postpones this node's campaign.
		return age < 3*monitored.timers.Heartbeat // the longest time until that campaign
	}
	return age < c.n.cfg.Timers.HeartbeatTimeout && c.n.lib.term() == term
}
