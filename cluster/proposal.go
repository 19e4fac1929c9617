// The proposals that renew or release a spent epoch, retried until the view has passed it.

package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Pace of the retries: 50 ms, doubled up to 1 s.
const (
	firstRetry = 50 * time.Millisecond
	lastRetry  = time.Second
	// maxRefusals is how many refusals are retried before one is final: about 1.5 s. Earlier ones may come
	// from a lagging view, or from a leader that is about to reassign the role.
	maxRefusals = 5
)

// retryingProposal proposes one command for one spent epoch. All attempts share a request id, so the
// command applies at most once.
type retryingProposal struct {
	epoch    fsm.Epoch
	kind     commandKind
	request  fsm.RequestID
	attempts int
	refusals int
	done     bool // committed; the view is about to pass the epoch
}

func (c retryingProposal) backoff() time.Duration {
	return backoff.Delay(c.attempts-1, firstRetry, lastRetry)
}

// propose starts one attempt. The caller holds the role's lock.
func (s *roleState) propose(epoch fsm.Epoch, owed pendingCommand) {
	if s.proposal.epoch != epoch || s.proposal.kind != owed.kind {
		s.proposal = retryingProposal{epoch: epoch, kind: owed.kind, request: NewRequestID()}
	}
	s.proposal.attempts++
	s.unanswered++
	p := fsm.Proposal{Request: s.proposal.request, Command: s.command(epoch, owed)}
	s.service.work.Go(func() {
		ctx, cancel := context.WithTimeout(s.service.ctx, DefaultRequestTimeout)
		defer cancel()
		_, err := s.service.backend.Propose(ctx, p)
		s.feed(event{kind: s.answer(p.Request, owed, err), epoch: epoch})
	})
}

func (s *roleState) command(epoch fsm.Epoch, owed pendingCommand) fsm.Command {
	if owed.kind == commandBump {
		return fsm.BumpEpoch{Role: s.role, ExpectedEpoch: epoch, Node: s.service.self.Node, Incarnation: s.service.self.Incarnation}
	}
	return fsm.ReleaseRole{
		Role: s.role, ExpectedEpoch: epoch, Node: s.service.self.Node, Incarnation: s.service.self.Incarnation,
		Code: fsm.Clip(owed.code, fsm.MaxCode), Reason: fsm.Clip(owed.reason, fsm.MaxReason),
	}
}

// answer notes the outcome of an attempt and says what it means.
func (s *roleState) answer(request fsm.RequestID, owed pendingCommand, err error) eventKind {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered--
	c := &s.proposal
	if c.request != request {
		return evUncertain // another epoch is spent by now; the lifecycle ignores this one
	}
	switch {
	case err == nil:
		if !c.done {
			c.done = true
			s.trace(owed.kind.traced(), c.epoch, owed.code)
		}
		return evCommitted
	case refusal(err):
		if c.refusals++; c.refusals > maxRefusals {
			return evRefused
		}
	}
	s.service.log.Debug("a spent epoch is not ended yet", "role", s.role, "epoch", c.epoch, "attempt", c.attempts, "err", err)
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
