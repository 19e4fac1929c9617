// This file connects a Raft node to two packages that influence elections. Package early starts an election
// as soon as the leader's process has died. Package rafttransport filters late heartbeats and pre-votes.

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

// election implements early.Engine and rafttransport.Engine.
type election struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	membership *membership
	conditions *conditionBoard

	// watch is nil if early election is turned off.
	watch *early.Watch
}

func newElection(m *membership, conditions *conditionBoard) *election {
	return &election{cfg: m.cfg, life: m.life, replica: m.replica, lib: m.lib, membership: m, conditions: conditions}
}

func (e *election) start() {
	if t, ok := e.cfg.Transport.(adaptiveTransport); ok {
		t.SetEngine(e)
	}
	if e.cfg.Early == nil {
		return
	}
	e.watch = early.New(e.cfg.Self.Node, e, *e.cfg.Early, e.cfg.Logger, e.cfg.Now)
	e.cfg.Control.Handle(transport.FamilyControl, methodTestify, e.handleTestify)
	e.life.loops.Go(func() { e.watch.Run(e.life.running) })
}

// Follows implements rafttransport.Engine.
func (e *election) Follows(term uint64) bool { return e.lib.followsIn(term) }

// RefusesPreVote implements rafttransport.Engine. A node that has just stored a term or a vote refuses pre-votes for a
// while, so that a slow election is not interrupted by a second candidate.
func (e *election) RefusesPreVote(term uint64) bool {
	stored := e.replica.log.stableStored.Load()
	if stored == nil {
		return false
	}
	return e.cfg.Now().Sub(*stored) < e.cfg.Timers.HeartbeatTimeout && e.lib.term() == term
}

// Standing implements early.Engine. It reads the Raft term both before and after the other fields. If
// the term changed in between, Follows is false in the result.
func (e *election) Standing() early.Standing {
	term := e.lib.term()
	s := early.Standing{Term: term, Voters: e.lib.suffrage().Voters, Position: e.lib.lastPosition()}
	leader, known := e.lib.leader()
	if known {
		s.Leader = leader
		if m, member := e.replica.view().Member(leader); member {
			s.Incarnation = m.Incarnation
		}
		s.Appended = later(e.cfg.Transport.Heard(leader), e.lib.lastContact())
		if e.replica.log.logWrite.since.Load() != nil {
			// Entries from the leader are still being written, so delay an early election by treating them as just
			// received. The candidate is chosen by log position, and the write is about to change this node's position.
			s.Appended = e.cfg.Now()
		}
	}
	canLead := e.life.active() && !e.conditions.current().disk.Faulty()
	s.Follows = known && canLead && e.Follows(term)
	return s
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Ask implements early.Engine.
func (e *election) Ask(ctx context.Context, voter fsm.NodeID) (early.Testimony, error) {
	var t early.Testimony
	err := e.cfg.Control.Call(ctx, voter, transport.FamilyControl, methodTestify, testifyRequest{}, &t)
	return t, CallError(err)
}

var errLeaderBack = errors.New("the leader is sending entries again, or a newer term has begun")

// Campaign implements early.Engine. It starts an election, unless the leader has changed or has sent an append since the state `was` was observed.
// There is a race: the leader may send a message after this check but before the election starts. The deadline of ctx limits that window.
func (e *election) Campaign(ctx context.Context, was early.Standing) error {
	s := e.Standing()
	if !s.Follows || s.Term != was.Term || s.Leader != was.Leader || s.Appended.After(was.Appended) {
		return errLeaderBack
	}
	return e.cfg.Transport.Campaign(ctx)
}

// handleTestify tells another voter whether this node also believes that the leader has died. Only voters may ask.
func (e *election) handleTestify(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req testifyRequest
	if err := DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	voter, err := e.membership.sender(from)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(e.lib.suffrage().Voters, voter) {
		return nil, ErrNotPermitted.Because("node %s is not a voter", voter)
	}
	return e.watch.Testify(), nil
}
