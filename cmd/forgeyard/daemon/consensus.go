// This file opens the coordination backend, which is either Raft over QUIC with its membership, or the standalone
// backend.

package daemon

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/audit"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/bootwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
)

// consensus holds the open coordination backend (Raft or standalone), and the components that are built directly on it.
type consensus struct {
	*process
	engine    cluster.Backend // the backend without the metrics wrapper
	backend   cluster.Backend // the backend wrapped with metrics, which the other parts use
	audit     *audit.Log      // the audit log; it is kept here because each record includes the current epoch
	endpoints *endpoints

	// These are nil in standalone mode.
	raft      *raftnode.Node
	nodes     *transport.Endpoint
	admission *membership.Admission
	members   *membership.Registrar
}

// newConsensus takes ownership of an open backend, and lets the QUIC endpoints consult its view when a peer connects.
func newConsensus(p *process, db *database, e *endpoints, engine cluster.Backend) *consensus {
	p.life.onStop("the coordination engine", func(context.Context) error { return engine.Close() })
	backend := p.meters.proposals.Wrap(engine)
	if p.out.Watch != nil {
		backend = p.out.Watch(backend)
	}
	e.later.backend.Store(&backend)
	signer := func() (fsm.NodeID, fsm.Epoch) { return p.self.Node, backend.View().Epoch }
	return &consensus{
		process: p, engine: engine, backend: backend, endpoints: e,
		audit: audit.New(audit.Config{Store: db.store, Dir: p.cfg.DataDir, Signer: signer, Now: p.out.Now, Logger: p.log}),
	}
}

func openConsensus(ctx context.Context, p *process, db *database, start Start) (*consensus, error) {
	if p.distributed() {
		return openRaft(ctx, p, db, start)
	}
	b, err := local.Open(local.Config{
		Dir: filepath.Join(p.cfg.DataDir, "standalone"), Self: p.self, Name: p.cfg.Cluster.Name, Protocol: protocol, Logger: p.log, Now: p.out.Now,
	})
	if err != nil {
		return nil, err
	}
	return newConsensus(p, db, newEndpoints(p), b), nil
}

// openRaft opens the nodes' endpoint, starts Raft on it, and starts the membership service.
func openRaft(ctx context.Context, p *process, db *database, start Start) (*consensus, error) {
	e, directory := newEndpoints(p), membership.NewDirectory()
	admission := membership.NewAdmission(p.self, p.log, p.out.Now)
	p.life.onStop("admission", func(context.Context) error { admission.Close(); return nil })
	nodes, err := e.serveNodes(admission, directory)
	if err != nil {
		return nil, err
	}
	joiner := &membership.Joiner{Control: nodes, Seeds: p.cfg.Cluster.Seeds, Member: p.member(), Logger: p.log}
	if start.Bootstrap {
		if err := joiner.CheckNoCluster(ctx); err != nil {
			return nil, err
		}
	}
	boots, err := bootwitness.Open(bootwitness.Config{
		Files: raftrecovery.FilesOf(p.cfg, p.self), Store: db.store, Endpoint: nodes, Logger: p.log, Stop: p.life.fail,
	})
	if err != nil {
		return nil, err
	}
	e.later.boots.Store(boots)
	node, err := openNode(p, nodes, directory, start)
	if err != nil {
		return nil, err
	}
	c := newConsensus(p, db, e, node)
	directory.Bind(func() fsm.View { return node.View().View })
	members := membership.Start(membership.Config{
		Engine: node, Control: nodes, Tokens: db.store.Tokens(), Audit: c.audit,
		Protocol: protocol, Logger: p.log, Now: p.out.Now, Repairs: p.life.supervised.Entry("membership-repair"),
	})
	p.life.onStop("membership", func(context.Context) error { members.Close(); return nil })
	c.raft, c.nodes, c.admission, c.members = node, nodes, admission, members

	boots.Bind(node)
	// The boot witness detects a data directory that was restored from an old copy. It must run outside
	// the actor system, because Raft waits for it during startup.
	p.life.vital("boot witness", boots.Run)
	// Admit peers only now that all handlers are registered. Until this call, peers are told to retry.
	admission.Bind(node, nodes)
	if node.Fresh() && !start.Bootstrap {
		// Trust the members listed in the join response, because they may connect before they appear in this node's Raft log.
		join(p, joiner, node, start, func(v fsm.View) {
			directory.Learn(v)
			admission.Trust(v)
		})
	}
	return c, nil
}

// openNode starts the Raft engine.
func openNode(p *process, nodes *transport.Endpoint, directory *membership.Directory, start Start) (*raftnode.Node, error) {
	heartbeat, election, lease := p.cfg.Cluster.Timers.Scaled()
	timers := raftnode.DefaultTimers()
	timers.HeartbeatTimeout, timers.ElectionTimeout, timers.LeaderLeaseTimeout = heartbeat, election, lease
	carrier := rafttransport.New(rafttransport.Config{
		Endpoint: nodes, Self: p.self.Node, HeartbeatTimeout: heartbeat, ElectionTimeout: election, Logger: p.log, Now: p.out.Now,
	})
	var earlyElection *early.Outside
	if p.cfg.Cluster.EarlyElection && p.out.Probe != nil {
		earlyElection = &early.Outside{Dial: p.out.Probe, Resolve: directory.Resolve, Lifeline: p.out.Lifeline}
	}
	dir := filepath.Join(p.cfg.DataDir, "raft")
	probe := p.out.Disk.Probe
	if probe == nil {
		disk := &doctor.DiskProbe{Dir: dir}
		probe = disk.Run
		p.life.onStop("the disk probe", func(context.Context) error {
			disk.Close()
			return nil
		})
	}
	node, err := raftnode.Open(raftnode.Config{
		Self: p.self, Member: p.member(), Dir: dir, IdentityDir: p.cfg.IdentityDir(), ProbeDisk: probe,
		Transport: carrier, Control: nodes, Timers: timers, Bootstrap: start.Bootstrap, ClusterName: p.cfg.Cluster.Name,
		Snapshots: raftnode.SnapshotPolicy{
			Entries: uint64(p.cfg.Cluster.Snapshots.Entries), Bytes: uint64(p.cfg.Cluster.Snapshots.Bytes), Trailing: p.out.Trailing,
		},
		Logger: p.log, Now: p.out.Now, Exit: p.out.Exit, Applied: p.out.Applied, Early: earlyElection,
		WrapLog: p.out.Disk.Log, WrapStable: p.out.Disk.Stable, WrapSnapshots: p.out.Disk.Snapshots,
	})
	if err != nil {
		return nil, errors.Join(err, carrier.Close())
	}
	return node, nil
}

// join adds this node to the cluster in the background. It redeems the join token, if there is one, and then asks for the
// Raft log until replication starts. An observer stores no log, so it joins at every start and fetches views instead.
func join(p *process, joiner *membership.Joiner, node *raftnode.Node, start Start, trust func(fsm.View)) {
	var observing atomic.Bool
	admitted := func(v fsm.View) {
		trust(v)
		if m, _ := v.Member(p.self.Node); m.Role == fsm.Observer && !observing.Swap(true) {
			p.life.background("view-observer", func(ctx context.Context) error { return joiner.Observe(ctx, v, p.out.Now, node.Observe) })
		}
	}
	p.life.background("join", func(ctx context.Context) error {
		if start.Token != "" {
			v, err := joiner.Join(ctx, start.Token)
			if err != nil {
				return err
			}
			admitted(v)
		}
		return joiner.Settle(ctx, admitted, func() bool { return node.View().Initialised() })
	})
}

var errNoView = errors.New("this daemon has not received the cluster's committed state yet")

func (c *consensus) hasView(context.Context) error {
	if !c.backend.View().Initialised() {
		return errNoView
	}
	return c.checkFloor()
}
