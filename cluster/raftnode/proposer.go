// This file commits proposals. The leader appends them to the log, and other nodes forward them to the leader.

package raftnode

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/internal/spans"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// proposePause is the pause between attempts while no leader accepts the proposal.
const proposePause = 50 * time.Millisecond

// proposer commits proposals. It appends them if this node leads, and otherwise forwards them to the leader. It also
// serves the proposals that other members forward.
type proposer struct {
	cfg        *Config
	life       *lifecycle
	replica    *replica
	lib        *library
	membership *membership
	reports    *reports.Store
}

func newProposer(m *membership, members *reports.Store) *proposer {
	return &proposer{cfg: m.cfg, life: m.life, replica: m.replica, lib: m.lib, membership: m, reports: members}
}

func (p *proposer) start() {
	p.cfg.Control.Handle(transport.FamilyControl, methodPropose, p.handlePropose)
}

// propose commits a proposal. It retries through the current leader until ctx expires. A retry is safe because
// the failed attempt either changed nothing or is deduplicated by the request id.
func (p *proposer) propose(ctx context.Context, proposal fsm.Proposal) (commit cluster.Commit, err error) {
	data, err := fsm.EncodeProposal(proposal)
	if err != nil {
		return cluster.Commit{}, cluster.ErrMalformedCommand.Wrap(err, "the proposal cannot be encoded")
	}
	if err := p.admits(proposal.Command); err != nil {
		return cluster.Commit{}, err
	}
	ctx, end := spans.Propose(ctx, proposal.Command)
	defer func() { end(commit, err) }()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	changed, unsubscribe := p.life.changes.Subscribe()
	defer unsubscribe()
	unknown := false
	for {
		commit, err := p.attempt(ctx, proposal.Command, data)
		unknown = unknown || cluster.OutcomeUnknown(err)
		if err == nil || !p.worthRetrying(err, proposal.Command) {
			return commit, withOutcome(err, unknown, proposal.Command)
		}
		pause := time.NewTimer(proposePause)
		select {
		case <-ctx.Done():
			pause.Stop()
			return cluster.Commit{}, withOutcome(err, unknown, proposal.Command)
		case <-changed:
			pause.Stop()
		case <-pause.C:
		}
	}
}

// admits returns an error for a command whose feature version is not active. Such a command must stay out of
// the Raft log, because replicas with older binaries could not decode it and would stop applying entries.
func (p *proposer) admits(c fsm.Command) error {
	var rejection *fsm.Rejection
	if errors.As(p.replica.view().Admits(c), &rejection) {
		return cluster.FromRejection(rejection)
	}
	return nil
}

// withOutcome sets OutcomeUnknown on a proposal's error if the parameter "unknown" is true. That means that an earlier attempt at the proposal
// may have been committed, or may yet be. A permanent rejection by the state machine is returned unchanged, because its outcome is certain.
func withOutcome(err error, unknown bool, c fsm.Command) error {
	var e *cluster.Error
	if !unknown || !errors.As(err, &e) || e.OutcomeUnknown || cluster.Settles(e, c) {
		return err
	}
	doubtful := *e
	doubtful.OutcomeUnknown = true
	return &doubtful
}

// worthRetrying reports whether another attempt can succeed. A command that only the leader may propose cannot succeed
// once this node has stopped leading.
func (p *proposer) worthRetrying(err error, c fsm.Command) bool {
	if !cluster.KindOf(err).Retryable() || p.life.closed() {
		return false
	}
	return p.lib.inLeaderState() || forwardable(c, p.cfg.Self)
}

func (p *proposer) attempt(ctx context.Context, c fsm.Command, data []byte) (cluster.Commit, error) {
	if err := p.life.usable(); err != nil {
		return cluster.Commit{}, err
	}
	if p.lib.inLeaderState() {
		return p.append(ctx, data)
	}
	leader, known := p.lib.leader()
	switch {
	case !forwardable(c, p.cfg.Self):
		return cluster.Commit{}, cluster.ErrNotLeader
	case !known:
		return cluster.Commit{}, cluster.ErrNoQuorum.Because("no leader is known to this node")
	case leader == p.cfg.Self.Node:
		return cluster.Commit{}, cluster.ErrNotLeader
	}
	return p.forward(ctx, leader, data)
}

// append adds the proposal to the log and waits for its result.
func (p *proposer) append(ctx context.Context, data []byte) (commit cluster.Commit, err error) {
	ctx, end := spans.Commit(ctx)
	defer func() { end(commit, err) }()
	return p.lib.apply(ctx, data)
}

// withDefaultTimeout adds the default timeout to a context that has no deadline.
func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
}
