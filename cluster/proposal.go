// This file handles a role whose epoch this process may no longer use. It proposes a Raft command to
// get a new epoch or to give up the role, and retries until the view shows the change.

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
	// maxRefusals is how many times a refused proposal is retried, which takes about 1.5 s in all. Retrying
	// helps when this node's view is out of date, or when the leader is about to reassign the role.
	maxRefusals = 5
)

// retryingProposal tracks the attempts to commit one Raft command after this process has had to stop using a role's epoch.
// The command either gets a new epoch or gives up the role. All attempts share a request id, so it is applied at most once.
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

// propose makes one attempt, in the background, to commit the role's pending command through Raft. The caller must hold the role's lock.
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
		return evUncertain // This reply is for a proposal that has since been superseded. The role's state machine will ignore the event.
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

// refusal reports whether err is a definite rejection of a proposal: the outcome is known, and a retry cannot help.
func refusal(err error) bool {
	var e *Error
	return errors.As(err, &e) && !e.OutcomeUnknown && !e.Kind.Retryable()
}
