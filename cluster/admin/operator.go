// Package admin carries out an operator's changes to the fleet: drain, removal, leadership transfer, maintenance,
// feature activation and revocation. Every method works on any node and can be repeated after an interruption. See
// DESIGN.md.
package admin

import (
	"context"
	"crypto/x509"
	"log/slog"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	apiVersion = "forgeyard.dev/v1"
	// commandTimeout bounds one command, including its retries on a new leader.
	commandTimeout = 30 * time.Second
)

// Raft has the methods that membership changes need beyond cluster.Backend. raftnode.Node implements it.
type Raft interface {
	Suffrage() raftnode.Suffrage
	LastIndex() uint64
	SettledWithout(leaving fsm.NodeID) error
	RemoveServer(ctx context.Context, node fsm.NodeID) error
	TransferTo(ctx context.Context, node fsm.NodeID) error
}

// Config holds an Operator's dependencies. Raft and Control are nil on a standalone node.
type Config struct {
	Backend cluster.Backend
	Raft    Raft
	Control membership.Control
	// Identity is this node's certificate; nil on a standalone node without one.
	Identity *pki.Identity
	// Agents returns the certificates of the agents connected to this node; may be nil.
	Agents func() []*x509.Certificate
	// AwaitRequests waits for this node's API requests in flight, and returns how many are still running when ctx is done. It may be nil.
	AwaitRequests func(ctx context.Context) (unfinished int)
	// Audit records the actions that the leader takes on its own. Operators' commands are recorded by the API server.
	Audit  cluster.Audit
	Logger *slog.Logger
	Now    func() time.Time
	// Report is called with the result of each round of the leader's background tasks, and with the context passed to Run. It may be nil.
	Report func(context.Context, error)
}

// Operator serves the cluster's administrative commands, such as drain and remove, on one node. It is safe for concurrent use.
type Operator struct {
	cfg    Config
	scopes *exclusive.Operations // used for TrustRootRotation only
	turn   chan struct{}         // a lock that makes the leader check and commit one change at a time

	drain, undrain, remove, transfer *membership.LeaderCall[model.MemberRequest, model.Change]

	settle   *membership.LeaderCall[settleRequest, model.Placement]
	maintain *membership.LeaderCall[maintenanceOrder, model.MaintenanceChange]
	activate *membership.LeaderCall[model.ActivateRequest, model.Activation]
	revoke   *membership.LeaderCall[model.RevokeRequest, model.Revoked]
	rotate   *membership.LeaderCall[model.RotateRequest, model.Rotated]
}

// New registers the Operator's control methods. Run does its background work.
func New(cfg Config) *Operator {
	o := &Operator{cfg: cfg, scopes: exclusive.New(cfg.Backend, cfg.Now), turn: make(chan struct{}, 1)}
	o.drain = exclusively(o, "drain", o.serveDrain)
	o.undrain = exclusively(o, "undrain", o.serveUndrain)
	o.remove = exclusively(o, "remove", o.serveRemove)
	o.transfer = exclusively(o, "transfer-leader", o.serveTransfer)
	o.maintain = exclusively(o, "maintenance", o.serveMaintenance)
	o.activate = exclusively(o, methodActivate, o.serveActivate)
	o.revoke = exclusively(o, "revoke", o.serveRevoke)
	o.rotate = exclusively(o, "rotate", o.serveRotate)
	o.settle = membership.NewLeaderCall(cfg.Backend, cfg.Control, "settle", o.serveSettle)
	if cfg.Control != nil {
		cfg.Control.Handle(transport.FamilyControl, methodCertificates, func(context.Context, transport.Peer, []byte) (any, error) {
			return o.ownCertificates(), nil
		})
		cfg.Control.Handle(transport.FamilyControl, methodAwaitRequests, func(ctx context.Context, _ transport.Peer, _ []byte) (any, error) {
			return o.awaitOwnRequests(ctx), nil
		})
	}
	return o
}

// exclusively wraps an administrative command so that it runs on the leader, and never concurrently with
// another one. The callback "serve" gets a linearizable view, so its safety checks see all earlier changes.
func exclusively[Req, Resp any](o *Operator, method string, serve func(context.Context, fsm.View, Req) (Resp, error)) *membership.LeaderCall[Req, Resp] {
	return membership.NewLeaderCall(o.cfg.Backend, o.cfg.Control, method, func(ctx context.Context, req Req) (resp Resp, err error) {
		select {
		case o.turn <- struct{}{}:
			defer func() { <-o.turn }()
		case <-ctx.Done():
			return resp, ErrConflict.Wrap(ctx.Err(), "another change is still in progress")
		}
		proof, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
		defer cancel()
		v, err := o.cfg.Backend.LinearizableView(proof)
		if err != nil {
			return resp, err
		}
		return serve(ctx, v.View, req)
	})
}

func (o *Operator) self() fsm.NodeID { return o.cfg.Backend.Self().Node }

func (o *Operator) now() fsm.UnixMilli { return fsm.UnixMilli(o.cfg.Now().UnixMilli()) }

func (o *Operator) propose(ctx context.Context, c fsm.Command) error {
	return o.proposeAs(ctx, cluster.NewRequestID(), c)
}

func (o *Operator) proposeAs(ctx context.Context, id fsm.RequestID, c fsm.Command) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	_, err := o.cfg.Backend.Propose(ctx, fsm.Proposal{Request: id, Command: c})
	return err
}

func (o *Operator) setState(ctx context.Context, m fsm.Member, state fsm.MemberState) error {
	return o.propose(ctx, fsm.UpdateMember{Node: m.Node, ExpectedIncarnation: m.Incarnation, State: state})
}

// reachable probes the members and returns those that answer. On the leader, it leaves out members whose log is far behind.
func (o *Operator) reachable(ctx context.Context, v fsm.View) membership.Reachable {
	const maxLag = 256 // maxLag is how many Raft log entries a member may be behind. With more, it could not help to commit soon.
	up := membership.Probe(ctx, o.cfg.Control, v, o.self())
	if o.cfg.Backend.View().Condition.DiskFault != "" {
		up[o.self()] = false
	}
	for _, p := range o.cfg.Backend.Peers() {
		if o.cfg.Raft != nil && p.MatchIndex > 0 && p.MatchIndex+maxLag < o.cfg.Raft.LastIndex() {
			up[p.Node] = false
		}
	}
	return up
}

// CanStop reports whether a member may be stopped now. It probes the members from this node.
func (o *Operator) CanStop(ctx context.Context, node string) (model.Verdict, error) {
	v := o.cfg.Backend.View().View
	m, err := membership.Resolve(v, node)
	if err != nil {
		return model.Verdict{}, err
	}
	return membership.CanStop(v, o.reachable(ctx, v), m.Node), nil
}

// CheckStop is like CanStop, but reduces the verdict to an error, which is nil if the member may be
// stopped. Code in roles can therefore use it without knowing about Raft voters.
func (o *Operator) CheckStop(ctx context.Context, node fsm.NodeID) error {
	verdict, err := o.CanStop(ctx, node.String())
	if err != nil {
		return err
	}
	return verdict.Err()
}

// nameOf returns a member's name, or "" if there is no such member.
func nameOf(v fsm.View, n fsm.NodeID) string {
	if m, known := v.Member(n); known {
		return membership.Name(m)
	}
	return ""
}
