// This file distinguishes a busy process from a hung one when its health probes time out.

package probe

import (
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// unresponsiveAfter is how many probes in a row must time out, while no visitor gets a response either, before a process counts as unresponsive.
const unresponsiveAfter = 2

// pingPatience applies to a process without a configured health check. Its probes count as failed only after it has been unresponsive for this
// long. The limit is generous, because a single-threaded process may be busy with an export or a batch job, even after the client has disconnected.
const pingPatience = 10 * time.Minute

// silence tracks the timeouts of one process's probes, to tell a busy process from a hung one. Its methods do nothing on a nil value.
type silence struct {
	target   Target
	observer Observer

	busySince    time.Time // busySince is when a probe first timed out while the process had open requests.
	answers      int64     // The field "answers" records how many visitor requests the process had answered when it stopped answering probes.
	unanswered   int       // unanswered counts consecutive probes during which the process answered neither the probe nor any visitor.
	unresponsive time.Time // unresponsive is when the process was reported as unresponsive, or zero if it was not.
}

// beginProbe must be called before each probe whose result is passed to observe.
func (s *silence) beginProbe() {
	if s != nil && s.unanswered == 0 {
		s.answers = s.target.visitorAnswers()
	}
}

// observe records the result of a probe, and reports whether a failure should be tolerated. Timeouts are
// tolerated for as long as the setting health.within, because a single-threaded server may be busy with
// a long request. Meanwhile the process is reported as unresponsive, so that it gets no new requests.
func (s *silence) observe(err error) (excused bool) {
	if s == nil {
		return false
	}
	if err == nil {
		s.reset()
		return false
	}
	timedOut, noRoute := errors.Is(err, errNoAnswer), errors.Is(err, ErrNoRoute)
	tcp := s.target.Protocol == model.ProtocolTCP
	if s.target.visitorAnswers() != s.answers {
		s.respond()
	} else if timedOut || noRoute {
		if s.unanswered++; s.unanswered == unresponsiveAfter {
			s.unresponsive = time.Now()
			s.observer.Unresponsive(fmt.Errorf("the process has missed %d health checks and answered no visitor: %w", s.unanswered, err))
		}
	}
	// Treat a failed check of the container's port forwarding like a timeout, since overload can cause both.
	// Some container runtimes forward ports through a helper process, which may then be too slow for the check.
	busy := (timedOut || noRoute && !tcp) && s.target.Busy != nil && s.target.Busy()
	if busy && s.busySince.IsZero() {
		s.busySince = time.Now()
		s.observer.Silent(true)
	}
	onlyPinged := s.target.Health.HTTP == "" && !s.target.InContainer && !tcp
	if onlyPinged && timedOut && !s.unresponsive.IsZero() && time.Since(s.unresponsive) < pingPatience {
		return true
	}
	return busy && time.Since(s.busySince) < time.Duration(s.target.Health.Within)
}

// respond records that the process has answered a probe or a visitor.
func (s *silence) respond() {
	if !s.unresponsive.IsZero() {
		s.observer.Unresponsive(nil)
	}
	s.unanswered, s.unresponsive = 0, time.Time{}
}

// reset records a successful probe.
func (s *silence) reset() {
	if s == nil {
		return
	}
	s.respond()
	if !s.busySince.IsZero() {
		s.busySince = time.Time{}
		s.observer.Silent(false)
	}
}

// inDoubt reports whether the next probe's result will decide whether the process counts as unresponsive.
func (s *silence) inDoubt() bool { return s != nil && s.unanswered == unresponsiveAfter-1 }

// remaining returns how much of the timeout `within` the process has left to become healthy. If the process has been reported as
// unresponsive, the time since that report is deducted, but only by the first call. The deduction always leaves time for one more probe.
func (s *silence) remaining(within time.Duration) time.Duration {
	if s == nil || s.unresponsive.IsZero() {
		return within
	}
	left := within - time.Since(s.unresponsive)
	s.unresponsive = time.Time{} // Clear the time, because Observer.Unhealthy has superseded the report that the process is unresponsive.
	return max(left, min(within, probeTimeout))
}
