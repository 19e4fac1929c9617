// Proposals: the leader appends them, and other nodes forward them. Errors say whether the outcome is unknown.

package raftnode

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/internal/spans"
	"github.com/forgeyard/forgeyard/fsm"
)

// proposePause is the wait between attempts while no leader takes the proposal.
const proposePause = 50 * time.Millisecond

// Propose implements cluster.Backend. It retries through the current leader until ctx expires. A retry is safe because
// the failed attempt either changed nothing or is deduplicated by the request id.
func (n *Node) Propose(ctx context.Context, p fsm.Proposal) (commit cluster.Commit, err error) {
	data, err := fsm.EncodeProposal(p)
	if err != nil {
		return cluster.Commit{}, cluster.ErrMalformedCommand.Wrap(err, "the proposal cannot be encoded")
	}
	if err := n.admits(p.Command); err != nil {
		return cluster.Commit{}, err
	}
	ctx, end := spans.Propose(ctx, p.Command)
	defer func() { end(commit, err) }()
	ctx, cancel := bounded(ctx)
	defer cancel()
	changed, unsubscribe := n.life.changes.Subscribe()
	defer unsubscribe()
	unknown := false
	for {
		commit, err := n.attempt(ctx, p.Command, data)
		unknown = unknown || cluster.OutcomeUnknown(err)
		if err == nil || !n.worthRetrying(err, p.Command) {
			return commit, withOutcome(err, unknown, p.Command)
		}
		pause := time.NewTimer(proposePause)
		select {
		case <-ctx.Done():
			pause.Stop()
			return cluster.Commit{}, withOutcome(err, unknown, p.Command)
		case <-changed:
			pause.Stop()
		case <-pause.C:
		}
	}
}

// admits keeps a command of an inactive feature version out of the log: older replicas would stop at it.
func (n *Node) admits(c fsm.Command) error {
	var rejection *fsm.Rejection
	if errors.As(n.replica.view().Admits(c), &rejection) {
		return cluster.FromRejection(rejection)
	}
	return nil
}

// withOutcome sets OutcomeUnknown on err if an earlier attempt may have been committed, or may still be. The exception
// is a permanent rejection by the state machine, which settles the outcome.
func withOutcome(err error, unknown bool, c fsm.Command) error {
	var e *cluster.Error
	if !unknown || !errors.As(err, &e) || e.OutcomeUnknown || cluster.Settles(e, c) {
		return err
	}
	doubtful := *e
	doubtful.OutcomeUnknown = true
	return &doubtful
}

// worthRetrying reports whether another attempt can succeed. A leader-only command cannot once this node stops
// leading.
func (n *Node) worthRetrying(err error, c fsm.Command) bool {
	if !cluster.KindOf(err).Retryable() || n.life.closed() {
		return false
	}
	return n.lib.isLeader() || forwardable(c, n.cfg.Self)
}

func (n *Node) attempt(ctx context.Context, c fsm.Command, data []byte) (cluster.Commit, error) {
	if err := n.life.usable(); err != nil {
		return cluster.Commit{}, err
	}
	if n.lib.isLeader() {
		return n.append(ctx, data)
	}
	leader, known := n.lib.leader()
	switch {
	case !forwardable(c, n.cfg.Self):
		return cluster.Commit{}, cluster.ErrNotLeader
	case !known:
		return cluster.Commit{}, cluster.ErrNoQuorum.Because("no leader is known to this node")
	case leader == n.cfg.Self.Node:
		return cluster.Commit{}, cluster.ErrNotLeader
	}
	return n.forward(ctx, leader, data)
}

// append hands the proposal to the log and waits for its result.
func (n *Node) append(ctx context.Context, data []byte) (commit cluster.Commit, err error) {
	ctx, end := spans.Commit(ctx)
	defer func() { end(commit, err) }()
	return n.lib.apply(ctx, data)
}

// LinearizableView implements cluster.Backend: it proves leadership by a round
// to a majority, then waits until everything committed before is applied.
func (n *Node) LinearizableView(ctx context.Context) (cluster.View, error) {
	if err := n.life.usable(); err != nil {
		return cluster.View{}, err
	}
	if _, leads := n.Leadership(); !leads {
		if _, known := n.lib.leader(); !known {
			return cluster.View{}, cluster.ErrNoQuorum.Because("no leader is known to this node")
		}
		return cluster.View{}, cluster.ErrNotLeader
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	if err := n.lib.verifyLeadership(ctx); err != nil {
		return cluster.View{}, cluster.ErrNoQuorum.Wrap(err, "leadership could not be proved")
	}
	return n.View(), nil
}

// bounded adds the default timeout to a context that has no deadline.
func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
}
