// This file implements the backend of a standalone node: the same state machine and commands as a fleet, without consensus.

// Package local is the coordination engine of one standalone node. It
// applies the same commands to the same state machine as a fleet does, keeps
// epochs in one durable file, and opens no socket.
package local

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/internal/spans"
	"github.com/forgeyard/forgeyard/fsm"
)

// Config holds the identity, directory and dependencies of a standalone node.
type Config struct {
	// Dir holds the state, and is created with mode 0700. If it is empty, the state is kept only in memory, so epochs
	// restart with every process.
	Dir string
	// Self identifies this process. A zero Cluster or Node is read from Dir, or generated if Dir is new. A zero
	// Incarnation is generated.
	Self cluster.Identity
	Name string // the label of a new cluster; defaults to "standalone"
	// Protocol is the range of feature versions that this binary supports. A new cluster activates the latest feature version if it is in that range.
	Protocol fsm.VersionRange
	Logger   *slog.Logger     // if nil, nothing is logged
	Now      func() time.Time // defaults to time.Now
}

// Backend implements coordination for a standalone node, without Raft. A single goroutine modifies its state.
type Backend struct {
	self  cluster.Identity
	term  uint64 // this process's term; every start begins a new one
	log   *slog.Logger
	now   func() time.Time
	store *store // nil if the state is only in memory

	view     atomic.Pointer[fsm.View]
	failed   atomic.Pointer[cluster.Error] // the storage error that stopped this engine
	reporter atomic.Pointer[func() cluster.HealthReport]
	hints    cluster.Hints

	proposals chan request
	done      chan struct{} // closed by Close
	closing   sync.Once
	owner     sync.WaitGroup
	closeErr  error
}

var _ cluster.Backend = (*Backend)(nil)

// request carries one proposal to the goroutine that owns the state.
type request struct {
	proposal fsm.Proposal
	answer   chan answer // buffered, so that run never blocks on a caller that has given up
}

type answer struct {
	commit cluster.Commit
	err    error
}

// Open loads or creates the coordination state, and begins a new leadership term. It fails without changing
// anything if the data directory is in use, is damaged, has been emptied, or belongs to another node.
func Open(cfg Config) (*Backend, error) {
	b := &Backend{
		self: cfg.Self, log: cfg.Logger, now: cfg.Now,
		proposals: make(chan request), done: make(chan struct{}),
	}
	if b.log == nil {
		b.log = slog.New(slog.DiscardHandler)
	}
	if b.now == nil {
		b.now = time.Now
	}
	if cfg.Name == "" {
		cfg.Name = "standalone"
	}
	state := fsm.NewState()
	if cfg.Dir != "" {
		var err error
		if b.store, state, err = openStore(cfg.Dir); err != nil {
			return nil, err
		}
	}
	state, err := b.begin(state, cfg.Name, cfg.Protocol)
	if err != nil {
		return nil, errors.Join(err, b.store.close())
	}
	b.publish(state)
	b.owner.Go(func() { b.run(state) })
	b.log.Info("standalone coordination ready", "cluster", b.self.Cluster, "node", b.self.Node, "term", b.term)
	return b, nil
}

// begin makes this process the leader and only voter. On the first start it creates the cluster. On later
// starts it registers this process as the node's new incarnation, which vacates the old incarnation's roles.
func (b *Backend) begin(state *fsm.State, name string, protocol fsm.VersionRange) (*fsm.State, error) {
	v := state.View()
	b.term = v.Term + 1
	if b.self.Incarnation.IsZero() {
		b.self.Incarnation = cluster.NewIncarnationID()
	}
	var cmd fsm.Command
	if v.Initialised() {
		member, err := b.recognise(v)
		if err != nil {
			return nil, err
		}
		cmd = fsm.UpdateMember{Node: b.self.Node, ExpectedIncarnation: member.Incarnation, Incarnation: b.self.Incarnation, Protocol: protocol}
	} else {
		if b.self.Cluster.IsZero() {
			b.self.Cluster = cluster.NewClusterID()
		}
		if b.self.Node.IsZero() {
			b.self.Node = cluster.NewNodeID()
		}
		founder := fsm.Member{Node: b.self.Node, Incarnation: b.self.Incarnation, Name: b.self.Name, Role: fsm.Voter, State: fsm.Active, Protocol: protocol}
		cmd = fsm.InitCluster{ClusterID: b.self.Cluster, Name: name, Founder: founder}
	}
	next, _, err := b.apply(state, fsm.Proposal{Request: cluster.NewRequestID(), Command: cmd})
	// Activate feature versions only up to protocol.Max. That may be below the latest if the program that
	// embeds Forgeyard was written for an earlier Forgeyard version.
	if latest := min(fsm.LatestFeature(), fsm.FeatureVersion(protocol.Max)); !v.Initialised() && latest >= fsm.Feature2 {
		for f := fsm.FeatureVersion(1); f <= latest && err == nil; f++ {
			next, _, err = b.apply(next, fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.ActivateFeature{Expected: f - 1, Feature: f}})
		}
	}
	if err != nil {
		return nil, fmt.Errorf("begin standalone coordination: %w", err)
	}
	return next, nil
}

// recognise checks that the stored state v belongs to this node and cluster, and returns the node's
// Member. If the node id or the cluster id is not configured, it is taken from v.
func (b *Backend) recognise(v fsm.View) (fsm.Member, error) {
	if b.self.Cluster.IsZero() {
		b.self.Cluster = v.ClusterID
	}
	if b.self.Node.IsZero() && len(v.Members) == 1 {
		b.self.Node = v.Members[0].Node
	}
	member, known := v.Member(b.self.Node)
	if v.ClusterID != b.self.Cluster || !known {
		return member, cluster.ErrStoreForeign.Because("the data directory belongs to cluster %s, not to node %s of cluster %s",
			v.ClusterID, b.self.Node, b.self.Cluster)
	}
	return member, nil
}

// run owns the state until Close or a storage failure.
func (b *Backend) run(state *fsm.State) {
	for {
		select {
		case <-b.done:
			return
		case r := <-b.proposals:
			next, commit, err := b.apply(state, r.proposal)
			if err == nil {
				state = next
				b.publish(state)
			}
			r.answer <- answer{commit, err}
		}
	}
}

// apply applies one proposal to a copy of the state, and writes the copy to disk before it becomes visible.
func (b *Backend) apply(state *fsm.State, p fsm.Proposal) (*fsm.State, cluster.Commit, error) {
	if failure := b.failed.Load(); failure != nil {
		return nil, cluster.Commit{}, failure
	}
	next, index := state.Clone(), state.View().Index+1
	result, err := next.Apply(index, b.term, p)
	var rejection *fsm.Rejection
	switch {
	case errors.As(err, &rejection):
		return nil, cluster.Commit{}, cluster.FromRejection(rejection)
	case err != nil:
		return nil, cluster.Commit{}, fmt.Errorf("apply: %w", err)
	}
	if err := b.store.save(next); err != nil {
		// The file may hold the old or the new state, so this process must not act on either.
		failure := cluster.ErrStoreFailed.Wrap(err, "the coordination state could not be written")
		failure.OutcomeUnknown = true
		b.failed.Store(failure)
		b.log.Error("coordination has stopped after a failed write", "code", failure.Code, "err", failure)
		b.hints.Notify()
		return nil, cluster.Commit{}, failure
	}
	return next, cluster.Commit{Result: result, Index: index, Term: b.term}, nil
}

func (b *Backend) publish(state *fsm.State) {
	v := state.View()
	b.view.Store(&v)
	b.hints.Notify()
}

// Propose commits a proposal.
func (b *Backend) Propose(ctx context.Context, p fsm.Proposal) (commit cluster.Commit, err error) {
	if err := b.usable(ctx); err != nil {
		return cluster.Commit{}, err
	}
	if _, err := fsm.EncodeProposal(p); err != nil { // Encode the proposal only to enforce the size limits that a Raft cluster would.
		return cluster.Commit{}, cluster.ErrMalformedCommand.Wrap(err, "")
	}
	ctx, end := spans.Propose(ctx, p.Command)
	defer func() { end(commit, err) }()
	ctx, cancel := bounded(ctx)
	defer cancel()
	r := request{p, make(chan answer, 1)}
	select {
	case b.proposals <- r:
	case <-b.done:
		return cluster.Commit{}, cluster.ErrEngineClosed
	case <-ctx.Done():
		return cluster.Commit{}, notBegun(ctx.Err())
	}
	select {
	case a := <-r.answer:
		return a.commit, a.err
	case <-ctx.Done():
		return cluster.Commit{}, cluster.ErrTimeout.Wrap(ctx.Err(), "")
	}
}

// bounded adds the default timeout to a context that has no deadline.
func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
}

// usable returns an error if the engine cannot serve a call.
func (b *Backend) usable(ctx context.Context) error {
	if b.isClosed() {
		return cluster.ErrEngineClosed
	}
	if failure := b.failed.Load(); failure != nil {
		return failure
	}
	if err := ctx.Err(); err != nil {
		return notBegun(err)
	}
	return nil
}

// notBegun returns the error for a call that was cancelled before it had any effect.
func notBegun(err error) *cluster.Error {
	e := cluster.ErrTimeout.Wrap(err, "the call was cancelled or timed out before it started")
	e.OutcomeUnknown, e.Hint = false, "nothing changed; try again"
	return e
}

func (b *Backend) isClosed() bool {
	select {
	case <-b.done:
		return true
	default:
		return false
	}
}

// Close stops the engine and unlocks its data directory. Each proposal in progress either completes or fails.
func (b *Backend) Close() error {
	b.closing.Do(func() {
		close(b.done)
		b.owner.Wait()
		b.closeErr = b.store.close()
	})
	return b.closeErr
}
