// This file forwards proposals to the leader. The leader authorises each one by the sender's certificate.

package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/internal/spans"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const methodPropose = "propose"

// leaderPollInterval is how often a forwarded call checks for a new leader. It has to poll, because the library does
// not notify a follower when its leader changes.
const leaderPollInterval = 100 * time.Millisecond

type proposeRequest struct {
	Proposal []byte `cbor:"1,keyasint"`           // encoded as in the log
	Parent   string `cbor:"2,keyasint,omitempty"` // the W3C traceparent, which an older leader ignores
}

type proposeReply struct {
	Result fsm.Result `cbor:"1,keyasint"`
	Index  uint64     `cbor:"2,keyasint"`
	Term   uint64     `cbor:"3,keyasint"`
	Replay bool       `cbor:"4,keyasint"` // sent separately, because the encoding of Result omits it
}

func (r proposeReply) commit() cluster.Commit {
	r.Result.Replay = r.Replay
	return cluster.Commit{Result: r.Result, Index: r.Index, Term: r.Term}
}

func (p *proposer) forward(ctx context.Context, leader fsm.NodeID, data []byte) (cluster.Commit, error) {
	ctx, cancel := p.whileFollowing(ctx, leader)
	defer cancel()
	var reply proposeReply
	if err := p.cfg.Control.Call(ctx, leader, transport.FamilyControl, methodPropose,
		proposeRequest{Proposal: data, Parent: spans.Parent(ctx)}, &reply); err != nil {
		return cluster.Commit{}, CallError(err)
	}
	return reply.commit(), nil
}

// whileFollowing returns a child of ctx that is cancelled as soon as a different node is known to be
// the leader. Otherwise a proposal sent to a hung leader would block until its deadline, although the
// new leader could commit it. The returned cancel function waits for the watching goroutine to exit.
func (p *proposer) whileFollowing(ctx context.Context, leader fsm.NodeID) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		look := time.NewTicker(leaderPollInterval)
		defer look.Stop()
		for {
			if now, known := p.lib.leader(); known && now != leader {
				end()
			}
			select {
			case <-ctx.Done():
				return
			case <-look.C:
			}
		}
	})
	return ctx, func() {
		end()
		watch.Wait()
	}
}

func (p *proposer) handlePropose(ctx context.Context, from transport.Peer, body []byte) (any, error) {
	var req proposeRequest
	if err := DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	member, err := p.membership.sender(from)
	if err != nil {
		return nil, err
	}
	proposal, err := fsm.DecodeProposal(req.Proposal)
	if err != nil {
		return nil, ErrNotPermitted.Wrap(err, "node %s sent a proposal that this binary cannot read", member)
	}
	if !forwardable(proposal.Command, cluster.Identity{Node: member, Incarnation: from.Hello.Incarnation}) {
		return nil, ErrNotPermitted.Because("node %s may not propose %T here", member, proposal.Command)
	}
	if err := p.life.usable(); err != nil {
		return nil, err
	}
	if err := p.admits(proposal.Command); err != nil {
		return nil, err
	}
	// Treat a forwarded proposal as a sign of life, like a ping. Otherwise a node could reconnect and
	// renew its role, and then lose the role because its first ping has not arrived yet.
	p.reports.Heard(member, from.Hello.Incarnation, p.cfg.Now())
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	commit, err := p.append(spans.Under(ctx, req.Parent), req.Proposal)
	if err != nil {
		return nil, err
	}
	return proposeReply{Result: commit.Result, Index: commit.Index, Term: commit.Term, Replay: commit.Replay}, nil
}

// forwardable reports whether a process may send this command to the leader. It may forward only commands about
// itself. Role assignments and administrative commands must originate on the leader.
func forwardable(c fsm.Command, who cluster.Identity) bool {
	self := func(n fsm.NodeID, inc fsm.IncarnationID) bool { return n == who.Node && inc == who.Incarnation }
	switch c := c.(type) {
	case fsm.BumpEpoch:
		return c.Role != 0 && self(c.Node, c.Incarnation)
	case fsm.ReleaseRole:
		return c.Leader == (fsm.LeaderEpoch{}) && self(c.Node, c.Incarnation)
	case fsm.UpdateMember:
		// Only the leader sets a member's state, and a caller may announce only its own incarnation.
		return c.State == 0 && self(c.Node, c.Incarnation)
	case fsm.StartExclusiveOperation:
		return self(c.Owner, c.Incarnation)
	case fsm.CompleteExclusiveOperation:
		return self(c.Owner, c.Incarnation)
	}
	return false
}
