// Package membership lets nodes into the cluster: tokens, joining, promotion, and who may talk to this node.
package membership

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Engine is the part of the Raft engine that this package uses. raftnode.Node implements it.
type Engine interface {
	Self() cluster.Identity
	View() cluster.View
	LinearizableView(ctx context.Context) (cluster.View, error)
	Changes() (hint <-chan struct{}, stop func())
	Propose(ctx context.Context, p fsm.Proposal) (cluster.Commit, error)
	Leadership() (cluster.Leadership, bool)
	Reports() []cluster.NodeReport
	Peers() []cluster.Peer
	Suffrage() raftnode.Suffrage
	LastIndex() uint64
	Settled() error
	AddNonvoter(ctx context.Context, node fsm.NodeID) error
	AddVoter(ctx context.Context, node fsm.NodeID) error
}

// Control sends and serves the RPCs between nodes that are not part of Raft itself. transport.Endpoint implements it.
type Control interface {
	Call(ctx context.Context, to fsm.NodeID, family transport.Family, method string, req, resp any) error
	CallAddr(ctx context.Context, addr string, family transport.Family, method string, req, resp any) (transport.Peer, error)
	Handle(family transport.Family, method string, h transport.Handler)
	HandleUpTo(family transport.Family, method string, maxBody int, h transport.Handler)
}

// Config describes a Registrar.
type Config struct {
	Engine   Engine
	Control  Control
	Tokens   cluster.TokenStore
	Audit    cluster.Audit
	Protocol fsm.VersionRange // the protocol versions that this binary supports
	Logger   *slog.Logger
	Now      func() time.Time
	Repairs  RepairObserver // may be nil
}

// RepairObserver receives the result of each round of the repair loop. actors.Entry implements it.
type RepairObserver interface {
	Failed(error)
	Succeeded()
}

// Registrar serves membership requests on one node. Every node accepts them, and forwards those that need the leader.
type Registrar struct {
	cfg        Config
	joins      limiter
	promotion  *LeaderCall[model.PromoteRequest, model.Promoted]
	wakeRepair chan struct{} // wakes the repair loop when a joiner requests the log
	cancel     context.CancelFunc
	done       sync.WaitGroup
}

// Start registers the handlers and starts the repair loop, which carries out committed membership changes while this node leads.
func Start(cfg Config) *Registrar {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	r := &Registrar{cfg: cfg, joins: limiter{now: cfg.Now}, wakeRepair: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	cfg.Control.HandleUpTo(transport.FamilyControl, methodJoin, maxJoin, r.handleJoin)
	cfg.Control.Handle(transport.FamilyControl, methodHere, r.handleHere)
	cfg.Control.Handle(transport.FamilyControl, methodVouch, r.handleVouch)
	cfg.Control.Handle(transport.FamilyControl, methodObserve, r.handleObserve)
	r.promotion = NewLeaderCall(cfg.Engine, cfg.Control, methodPromote, r.promote)
	r.done.Go(func() {
		pause := backoff.Pause{First: repairInterval, Limit: repairRestartMax}
		for {
			err := protect(cfg.Logger, "membership repair", func() { r.repairLoop(ctx) })
			r.reportRepair(ctx, err)
			if err == nil || pause.Sleep(ctx) != nil {
				return
			}
		}
	})
	return r
}

// protect runs f, and converts a panic into an error. It also logs the panic, because background work has no caller that would report it.
func protect(log *slog.Logger, work string, f func()) error {
	err := tasks.Protect(func() error { f(); return nil })
	if p, panicked := err.(*tasks.Panic); panicked {
		log.Error("background work panicked", "work", work, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}

// Close stops the repair loop and waits for it.
func (r *Registrar) Close() {
	r.cancel()
	r.done.Wait()
}

// Add creates a single-use join token for one node id. It needs PostgreSQL but not the leader: the
// token is checked against the committed members again when it is redeemed.
func (r *Registrar) Add(ctx context.Context, req model.AddRequest, actor string) (model.Added, error) {
	added, err := r.add(ctx, req, actor)
	r.audit(ctx, actor, "cluster.add", req.Node.String(), added.Name, err)
	return added, err
}

func (r *Registrar) add(ctx context.Context, req model.AddRequest, actor string) (model.Added, error) {
	ttl := DefaultTokenTTL
	if req.TTL != "" {
		var err error
		if ttl, err = time.ParseDuration(req.TTL); err != nil || ttl < time.Second || ttl > MaxTokenTTL {
			return model.Added{}, ErrToken.Wrap(err, "ttl %q must be between 1s and %s", req.TTL, MaxTokenTTL)
		}
	}
	v := r.cfg.Engine.View()
	switch {
	case !v.Initialised():
		return model.Added{}, ErrNotFounded
	case len(req.Name) > fsm.MaxName:
		return model.Added{}, access.ErrBadRequest.Because("the name has %d bytes; the limit is %d", len(req.Name), fsm.MaxName)
	case req.Node.IsZero():
		return model.Added{}, ErrNoMember.Because("the node id is missing: `forgeyard pki issue node` prints it")
	}
	if err := admissible(v.View, req.Node); err != nil {
		return model.Added{}, err
	}
	token := newToken()
	if req.Observer {
		token = token.forObserver()
	}
	hash, err := token.hash()
	if err != nil {
		return model.Added{}, err
	}
	if err := r.cfg.Tokens.CreateToken(ctx, hash, v.ClusterID, req.Node, ttl, actor); err != nil {
		return model.Added{}, err
	}
	return model.Added{
		APIVersion: apiVersion, Kind: "JoinToken", ClusterID: v.ClusterID, Node: req.Node, Name: req.Name,
		Token: string(token), TTLSeconds: int64(ttl / time.Second), Observer: req.Observer,
	}, nil
}

// admissible rejects an id that was removed, or that belongs to a member that has finished joining.
func admissible(v fsm.View, node fsm.NodeID) error {
	if v.Tombstoned(node) {
		return ErrRemoved.Because("node %s was removed from the cluster and may never return", node)
	}
	if m, known := v.Member(node); known && m.State != fsm.Joining {
		return ErrAlreadyMember.Because("node %s is a member already (%s %s)", label(m), m.State, m.Role)
	}
	return nil
}

// auditTimeout is the timeout of an audit write, and so the extra delay of a reply while PostgreSQL is down.
const auditTimeout = time.Second

// audit records an administrative request, whether accepted or refused, even if the caller has disconnected. A failed
// write is only logged, because the fleet must stay administrable while PostgreSQL is down.
func (r *Registrar) audit(ctx context.Context, actor, action, target, detail string, result error) {
	rec := cluster.AuditRecord{
		Actor: actor, Action: action, Target: target, Outcome: "accepted", Detail: detail,
		Node: r.cfg.Engine.Self().Node, Epoch: r.cfg.Engine.View().Epoch,
	}
	if result != nil {
		rec.Outcome, rec.Detail = "refused", result.Error()
		if cluster.OutcomeUnknown(result) {
			rec.Outcome = "unknown"
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	if err := r.cfg.Audit.Record(ctx, rec); err != nil {
		r.cfg.Logger.Warn("audit record not written", "action", action, "target", target, "outcome", rec.Outcome, "error", err)
	}
}

func (r *Registrar) propose(ctx context.Context, c fsm.Command) (cluster.Commit, error) {
	return r.cfg.Engine.Propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: c})
}

// progress gathers what this node, as the leader, knows of a member.
func (r *Registrar) progress(m fsm.Member) Progress {
	p := Progress{Member: m, LastIndex: r.cfg.Engine.LastIndex(), Now: r.cfg.Now()}
	for _, x := range r.cfg.Engine.Peers() {
		if x.Node == m.Node {
			p.Peer = x
		}
	}
	for _, x := range r.cfg.Engine.Reports() {
		if x.Node == m.Node {
			p.Report = x
		}
	}
	return p
}

// isConflict reports whether the configuration changed between reading and proposing. The caller should retry.
func isConflict(err error) bool {
	var e *cluster.Error
	return errors.As(err, &e) && slices.Contains([]string{"FY-CMD-005", raftnode.ErrConfigurationMoved.Code}, e.Code)
}
