// This file proposes to renew or release a role whose current epoch this process may no longer use, and retries until
// the view shows the change.

package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// The delay between retries doubles from firstRetry up to lastRetry.
const (
	firstRetry = 50 * time.Millisecond
	lastRetry  = time.Second
	// maxRefusals is how often a refused proposal is retried before the refusal counts as final. The retries take about 1.5 s. A temporary refusal may be
	// caused by a lagging view, or by a leader that is about to reassign the role.
	maxRefusals = 5
)

// retryingProposal is a Raft proposal to renew or give up a role whose epoch this process may no
// longer use. All attempts share a request id, so the command applies at most once.
type retryingProposal struct {
	epoch    fsm.Epoch
	kind     commandKind
	request  fsm.RequestID
	attempts int
	refusals int
	done     bool // the command is committed, but the view may not show it yet
}

func (c retryingProposal) backoff() time.Duration {
	return backoff.Delay(c.attempts-1, firstRetry, lastRetry)
}

// propose starts one attempt. The caller holds the role's lock.
func (s *roleState) propose(epoch fsm.Epoch, pending pendingCommand) {
	if s.proposal.epoch != epoch || s.proposal.kind != pending.kind {
		s.proposal = retryingProposal{epoch: epoch, kind: pending.kind, request: NewRequestID()}
	}
	s.proposal.attempts++
	s.unanswered++
	p := fsm.Proposal{Request: s.proposal.request, Command: s.command(epoch, pending)}
	s.service.work.Go(func() {
		ctx, cancel := context.WithTimeout(s.service.ctx, DefaultRequestTimeout)
		defer cancel()
		_, err := s.service.backend.Propose(ctx, p)
		s.feed(event{kind: s.answer(p.Request, pending, err), epoch: epoch})
	})
}

func (s *roleState) command(epoch fsm.Epoch, pending pendingCommand) fsm.Command {
	if pending.kind == commandBump {
		return fsm.BumpEpoch{Role: s.role, ExpectedEpoch: epoch, Node: s.service.self.Node, Incarnation: s.service.self.Incarnation}
	}
	return fsm.ReleaseRole{
		Role: s.role, ExpectedEpoch: epoch, Node: s.service.self.Node, Incarnation: s.service.self.Incarnation,
		Code: fsm.Clip(pending.code, fsm.MaxCode), Reason: fsm.Clip(pending.reason, fsm.MaxReason),
	}
}

// answer records the result of one attempt to commit a proposal, and returns the matching event for the role's state machine.
func (s *roleState) answer(request fsm.RequestID, pending pendingCommand, err error) eventKind {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered--
	c := &s.proposal
	if c.request != request {
		return evUncertain // A later proposal has replaced this one, so the lifecycle ignores the event.
	}
	switch {
	case err == nil:
		if !c.done {
			c.done = true
			s.trace(pending.kind.traced(), c.epoch, pending.code)
		}
		return evCommitted
	case refusal(err):
		if c.refusals++; c.refusals > maxRefusals {
			return evRefused
		}
	}
	s.service.log.Debug("a revoked role has not been renewed or released yet", "role", s.role, "epoch", c.epoch, "attempt", c.attempts, "err", err)
	return evUncertain
}

func (k commandKind) traced() trace.Kind {
	if k == commandRelease {
		return trace.Release
	}
	return trace.Bump
}

// refusal reports whether the state machine certainly refused the command.
func refusal(err error) bool {
	var e *Error
	return errors.As(err, &e) && !e.OutcomeUnknown && !e.Kind.Retryable()
}
