// This file supports observers, which are members without a log or a vote. They fetch the committed view from the leader.

package membership

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const (
	methodObserve = "observe"
	// observeInterval is how often an observer fetches the view, so that it never gets older than cluster.ConfirmationBound.
	observeInterval = 200 * time.Millisecond
)

type observeRequest struct {
	Member    fsm.Member `cbor:"1,keyasint"` // the observer's description of itself
	Index     uint64     `cbor:"2,keyasint"` // the index of the view that the observer has
	Announced bool       `cbor:"3,keyasint"` // whether the observer's process has already received a view that lists it as a member
}

type observeReply struct {
	// Leader is the current leader. If another node replies, it sets only this field, and the observer should ask the leader instead.
	Leader fsm.NodeID    `cbor:"1,keyasint"`
	View   *fsm.View     `cbor:"2,keyasint,omitempty"` // nil if the observer already has the current view
	Age    time.Duration `cbor:"3,keyasint"`           // the time since a majority confirmed the leader
	Term   uint64        `cbor:"4,keyasint"`
}

// handleObserve answers an observer's request for the view. It also updates the observer's
// member entry, because an observer may not propose commands.
func (r *Registrar) handleObserve(ctx context.Context, from transport.Peer, body []byte) (any, error) {
	var req observeRequest
	if err := raftnode.DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	v := r.cfg.Engine.View()
	if _, leads := r.cfg.Engine.Leadership(); !leads {
		if v.KnownLeader == r.cfg.Engine.Self().Node {
			return nil, cluster.ErrNotLeader
		}
		return observeReply{Leader: v.KnownLeader}, nil
	}
	old, member := v.Member(from.Node())
	if !member || old.Role != fsm.Observer {
		return nil, ErrNotMember.Because("%s is not an observer", from.Subject)
	}
	if req.Announced && old.Incarnation != from.Hello.Incarnation {
		return nil, raftnode.ErrSuperseded
	}
	if old.Incarnation != from.Hello.Incarnation || old.State == fsm.Joining {
		m := req.Member
		m.Node, m.Incarnation = old.Node, from.Hello.Incarnation
		update := admission(old, m, true, v.Config).(fsm.UpdateMember)
		if old.State == fsm.Joining {
			update.State = fsm.Active
		}
		if _, err := r.propose(ctx, update); err != nil {
			return nil, err
		}
		v = r.cfg.Engine.View()
	}
	if v.Confirmed.IsZero() {
		return nil, cluster.ErrNoQuorum
	}
	reply := observeReply{Leader: r.cfg.Engine.Self().Node, Age: max(0, v.Age(r.cfg.Now())), Term: v.RaftTerm}
	if v.Index != req.Index {
		reply.View = &v.View
	}
	return reply, nil
}

// Observe repeatedly fetches the view from the leader and passes it to publish(), until ctx is done. The "admitted" argument is the view from the
// join reply. Observe returns an error if this node was removed, if its binary is too old for the cluster, or if another process took its identity.
func (j *Joiner) Observe(ctx context.Context, admitted fsm.View, now func() time.Time, publish func(cluster.View)) error {
	view, req := cluster.View{View: admitted}, observeRequest{Member: j.Member}
	ask := admitted.Leader
	for turn := 0; ; turn++ {
		sent := now()
		var reply observeReply
		call, cancel := context.WithTimeout(ctx, time.Second)
		err := raftnode.CallError(j.Control.Call(call, ask, transport.FamilyControl, methodObserve, req, &reply))
		cancel()
		switch {
		case errors.Is(err, raftnode.ErrSuperseded), errors.Is(err, cluster.FromRejection(&fsm.Rejection{Code: fsm.RejectUnsupported})):
			return err
		case RefusedAsRemoved(err):
			return ErrRemoved
		case err == nil && reply.Leader == ask:
			if reply.View != nil {
				view.View = *reply.View
			}
			view.Confirmed, view.KnownLeader, view.RaftTerm = sent.Add(-max(0, reply.Age)), ask, reply.Term
			req.Index, req.Announced = view.Index, true
			publish(view)
		case err == nil && !reply.Leader.IsZero():
			ask = reply.Leader
		default:
			ask = view.Members[turn%len(view.Members)].Node
			if req.Announced && view.Stale(now()) {
				view.KnownLeader = fsm.NodeID{}
				publish(view)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(observeInterval):
		}
	}
}
