// This file contains the cluster's side of joining. The certificate identifies the node, the token proves an operator's consent, and
// a log entry makes it a member.

package membership

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

const (
	methodJoin = "join" // the only method that a non-member may call
	methodHere = "here" // the leader calls this method to check that a node is reachable at its address
)

// maxJoin limits the bytes of a join request, because non-members may send one.
const maxJoin = 16 << 10

// joinStep is the step of the join protocol that a request belongs to.
type joinStep uint8

const (
	stepLook   joinStep = 1 // asks whether the node belongs to a cluster
	stepRedeem joinStep = 2 // presents the join token and asks to be admitted
	stepListen joinStep = 3 // reports that the admitted node is listening, and asks for the Raft log
)

type joinRequest struct {
	Step   joinStep   `cbor:"1,keyasint"`
	Token  string     `cbor:"2,keyasint,omitempty"`
	Member fsm.Member `cbor:"3,keyasint"` // the joiner's description of itself
}

// joinReply carries the view, or redirects to the leader. The joiner dials the leader itself, so that the leader sees
// the joiner's certificate and not that of a relaying node.
type joinReply struct {
	Leader   fsm.NodeID   `cbor:"1,keyasint,omitempty"` // the leader to ask instead; zero if this node has answered the request itself
	Endpoint fsm.Endpoint `cbor:"2,keyasint,omitempty"`
	View     fsm.View     `cbor:"3,keyasint"`
}

type hereReply struct {
	Incarnation fsm.IncarnationID `cbor:"1,keyasint"`
	DiskFault   string            `cbor:"2,keyasint,omitempty"`
}

func (r *Registrar) handleJoin(ctx context.Context, from transport.Peer, body []byte) (any, error) {
	node := from.Node()
	if node.IsZero() {
		return nil, ErrNotMember.Because("the peer %s is not a cluster node", from.Subject)
	}
	var req joinRequest
	if err := raftnode.DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	v := r.cfg.Engine.View()
	if req.Step == stepLook {
		return joinReply{View: fsm.View{ClusterID: v.ClusterID, ClusterName: v.ClusterName}}, nil
	}
	if _, leads := r.cfg.Engine.Leadership(); !leads {
		leader, known := v.Member(v.KnownLeader)
		if !known || leader.Node == r.cfg.Engine.Self().Node {
			return nil, cluster.ErrNoQuorum.Because("no leader is known to this node")
		}
		return joinReply{Leader: leader.Node, Endpoint: leader.Endpoint}, nil
	}
	switch req.Step {
	case stepRedeem:
		return r.redeem(ctx, from, node, req)
	case stepListen:
		return r.listens(v, node)
	}
	return nil, raftnode.ErrMalformed.Because("unknown join step %d", req.Step)
}

// redeem checks a join token and admits its node as a Joining learner. Repeating it with
// the same certificate is harmless until the node is Active.
func (r *Registrar) redeem(ctx context.Context, from transport.Peer, node fsm.NodeID, req joinRequest) (any, error) {
	if !r.joins.allow(source(from)) {
		return nil, ErrTooManyJoins.Because("more than %d join attempts a minute from node %s, or more than %d from all nodes",
			joinsPerSource, node, joinsInAll)
	}
	reply, err := r.admit(ctx, from, node, req)
	r.audit(ctx, "node "+node.String(), "cluster.join", node.String(), req.Member.Name, err)
	if err != nil {
		r.cfg.Logger.Warn("join refused", "node", node, "remote", from.Remote, "error", err)
		return nil, err
	}
	r.cfg.Logger.Info("join accepted", "node", node, "name", req.Member.Name, "endpoint", req.Member.Endpoint)
	return reply, nil
}

// joinAttempts bounds the retries while other members join at the same time.
const joinAttempts = 8

func (r *Registrar) admit(ctx context.Context, from transport.Peer, node fsm.NodeID, req joinRequest) (joinReply, error) {
	// Use a linearizable view, so that a deposed leader cannot admit a node on stale state.
	v, err := r.cfg.Engine.LinearizableView(ctx)
	if err != nil {
		return joinReply{}, err
	}
	if err := admissible(v.View, node); err != nil {
		return joinReply{}, err
	}
	hash, err := Token(req.Token).hash()
	if err != nil {
		return joinReply{}, err
	}
	if err := r.cfg.Tokens.RedeemToken(ctx, hash, v.ClusterID, node, from.Certificate); err != nil {
		return joinReply{}, tokenError(err)
	}
	m := req.Member
	m.Node, m.Incarnation, m.Role, m.State = node, from.Hello.Incarnation, fsm.Learner, fsm.Joining
	if Token(req.Token).observer() {
		m.Role = fsm.Observer
	}
	for try := 0; ; try++ {
		old, known := v.Member(node)
		m.Role, m.State = cmp.Or(old.Role, m.Role), cmp.Or(old.State, m.State)
		if old == m {
			return joinReply{View: v.View}, nil
		}
		_, err := r.propose(ctx, admission(old, m, known, v.Config))
		if err != nil && (!isConflict(err) || try == joinAttempts) {
			return joinReply{}, err
		}
		v = r.cfg.Engine.View()
	}
}

// admission returns the command that adds the joiner, or updates its entry. A joiner may restart, even at another
// address, before it first receives the log.
func admission(old, m fsm.Member, known bool, config fsm.ConfigVersion) fsm.Command {
	if !known {
		return fsm.AddLearner{ExpectedConfig: config, Member: m}
	}
	return fsm.UpdateMember{
		Node: m.Node, ExpectedIncarnation: old.Incarnation, Incarnation: m.Incarnation,
		Name: m.Name, Endpoint: m.Endpoint, Agents: m.Agents, Protocol: m.Protocol, Build: m.Build,
	}
}

// listens handles an admitted node's request for the log by waking the repair loop. That loop dials the node before it
// changes the configuration, so a mistyped address does no harm.
//
// A member that has finished joining and asks again has lost its data, and is refused. As a voter it could vote twice
// in a term, and would lack entries that it has acknowledged.
func (r *Registrar) listens(v cluster.View, node fsm.NodeID) (any, error) {
	m, known := v.Member(node)
	switch {
	case !known:
		return nil, ErrNotMember.Because("node %s has not joined", node)
	case m.State != fsm.Joining && m.Role != fsm.Observer:
		// Refuse an existing member that has lost its data. Observers are exempt, because they never store a Raft log.
		return nil, ErrAlreadyMember.Because("node %s is a member already (%s %s), but holds no data", label(m), m.State, m.Role)
	}
	select {
	case r.wakeRepair <- struct{}{}:
	default:
	}
	return joinReply{View: v.View}, nil
}

func (r *Registrar) handleHere(_ context.Context, from transport.Peer, _ []byte) (any, error) {
	return hereReply{Incarnation: r.cfg.Engine.Self().Incarnation, DiskFault: r.cfg.Engine.View().Condition.DiskFault}, nil
}

// source returns the key by which join attempts are rate-limited, which is the peer's node id and IP address. With the address alone, one node
// could use up the attempts of others behind the same address.
func source(from transport.Peer) string {
	host := ""
	if from.Remote != nil {
		host = from.Remote.String()
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
	}
	return from.Subject.ID + "@" + host
}

// tokenError returns err unchanged if the database rejected the join token. Any other error means that
// PostgreSQL was unreachable, and is converted to an error that the joining node retries.
func tokenError(err error) error {
	var typed *cluster.Error
	if errors.As(err, &typed) {
		return err
	}
	return ErrTokenStore.Wrap(err, "")
}

// reachTimeout is the timeout of the leader's reachability check.
const reachTimeout = time.Second
