// This file implements LeaderCall, through which any node runs an administrative call on the leader.

package membership

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// leaderWait is how long a call is retried while there is no leader to serve it. It is long enough for a few elections.
	leaderWait = 4 * time.Second
	// leaderPoll is the pause between attempts to call the leader. It is also how often a pending call checks whether the leader has changed.
	leaderPoll = 20 * time.Millisecond
)

// Leading is the subset of cluster.Backend that LeaderCall uses.
type Leading interface {
	Self() cluster.Identity
	View() cluster.View
	Leadership() (cluster.Leadership, bool)
}

// LeaderCall runs a function on the current leader. The node that received the operator's request has already
// authorised it, so the leader checks only that the calling node is a member. A call is never forwarded a second time.
type LeaderCall[Req, Resp any] struct {
	engine  Leading
	control Control
	method  string
	serve   func(context.Context, Req) (Resp, error)
}

// NewLeaderCall registers serve() as the handler of an RPC between nodes. The parameter "control" is nil on a standalone node. Req and
// Resp are encoded as CBOR. An error keeps its code only if it is a *cluster.Error. The handler must be idempotent, because Do retries.
func NewLeaderCall[Req, Resp any](engine Leading, control Control, method string, serve func(context.Context, Req) (Resp, error)) *LeaderCall[Req, Resp] {
	c := &LeaderCall[Req, Resp]{engine: engine, control: control, method: method, serve: serve}
	if control != nil {
		control.Handle(transport.FamilyControl, method, c.handle)
	}
	return c
}

// Do runs the call on the leader. It retries while the leader changes, and
// returns NoQuorum when none appears. An error after an attempt that may have
// taken effect has OutcomeUnknown set.
func (c *LeaderCall[Req, Resp]) Do(ctx context.Context, req Req) (Resp, error) {
	var failingSince time.Time
	unknown := false
	for {
		resp, err := c.attempt(ctx, req)
		if err == nil || !cluster.KindOf(err).Retryable() {
			return resp, err
		}
		unknown = unknown || cluster.OutcomeUnknown(err)
		if failingSince.IsZero() {
			failingSince = time.Now()
		}
		select {
		case <-ctx.Done():
		case <-time.After(leaderPoll):
			if time.Since(failingSince) < leaderWait {
				continue
			}
		}
		last := *raftnode.CallError(err).(*cluster.Error)
		last.OutcomeUnknown = unknown
		return resp, &last
	}
}

func (c *LeaderCall[Req, Resp]) attempt(ctx context.Context, req Req) (resp Resp, err error) {
	if _, leads := c.engine.Leadership(); leads {
		return c.serve(ctx, req)
	}
	leader := c.engine.View().KnownLeader
	switch {
	case leader.IsZero() || c.control == nil:
		return resp, cluster.ErrNoQuorum.Because("no leader is known to this node")
	case leader == c.engine.Self().Node:
		return resp, cluster.ErrNotLeader // The new leader has not applied all earlier entries yet.
	}
	ctx, cancel := context.WithCancel(ctx)
	var watch tasks.Children
	defer watch.Wait()
	defer cancel()
	watch.Go(func() {
		defer cancel()
		c.awaitOtherLeader(ctx, leader)
	})
	err = c.control.Call(ctx, leader, transport.FamilyControl, c.method, req, &resp)
	return resp, raftnode.CallError(err)
}

// awaitOtherLeader blocks until a node other than `leader` leads, or until no leader has been known for
// the duration leaderWait. It lets the caller abandon an RPC to a dead leader before the RPC's deadline.
func (c *LeaderCall[Req, Resp]) awaitOtherLeader(ctx context.Context, leader fsm.NodeID) {
	tick := time.NewTicker(leaderPoll)
	defer tick.Stop()
	for seen := time.Now(); time.Since(seen) < leaderWait; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		switch now := c.engine.View().KnownLeader; {
		case now == leader:
			seen = time.Now()
		case !now.IsZero():
			return
		}
	}
}

func (c *LeaderCall[Req, Resp]) handle(ctx context.Context, from transport.Peer, body []byte) (any, error) {
	if _, member := c.engine.View().Member(from.Node()); !member {
		return nil, ErrNotMember.Because("%s is not a member of the cluster", from.Subject)
	}
	var req Req
	if err := raftnode.DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	if _, leads := c.engine.Leadership(); !leads {
		return nil, cluster.ErrNotLeader
	}
	return c.serve(ctx, req)
}
