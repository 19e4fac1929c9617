// One attempt on its agent: accepted → running → ended → acknowledged.

package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// phase is the state of an attempt. An accepted attempt whose link broke before Start is forgotten:
// nothing has run, and it will be offered again.
type phase uint8

const (
	phaseAccepted phase = iota // the lease is asked for, repeatedly; waits for Start
	phaseRunning
	phaseEnded // report is set; repeated until a daemon answers
)

// Causes with which an attempt is cancelled.
var (
	errTimeout   = errors.New("time limit")
	errTransfer  = errors.New("the time in which inputs come or outputs go is over")
	errCancelled = errors.New("cancelled by a client")
	errStopping  = errors.New("the agent is stopping")
)

// attempt is guarded by Agent.mu.
type attempt struct {
	offer    wire.Offer
	phase    phase
	answered time.Time    // when the acceptance was first sent: the lease ends no earlier than TTL after it
	report   wire.Message // Complete or Release
	reported bool         // sent at least once
	silent   bool         // it has ended without output, so no log is being shipped
	synced   atomic.Bool  // its start is durable; until then no heartbeat extends it, so that a hung disk holds no lease
	tail     *tail.Buffer
	log      *spool.Spool // nil if an earlier process ran it
	life     *executor.Lifeline
	cancel   context.CancelCauseFunc // nil unless running
	dropped  bool                    // it was someone else's or nobody's while it ran
	kill     *time.Timer             // fires Margin before the agent's own lease deadline
}

// end cancels a running attempt with a cause. It ignores attempts in other phases.
func (at *attempt) end(why error) {
	if at.phase == phaseRunning {
		at.cancel(why)
	}
}

// answerOffer answers an offer. It never starts anything.
func (a *Agent) answerOffer(o wire.Offer) (wire.Message, error) {
	ok, newGeneration, err := a.journal.Admit(o.Role, journal.Watermark{Generation: o.Generation, Epoch: o.Epoch})
	if err != nil {
		return wire.Message{}, err
	}
	answer := func(v wire.Verdict) wire.Message {
		return wire.Message{Answer: &wire.Answer{Lease: o.Lease, Verdict: v}}
	}
	if !ok {
		a.log.Info("refused an order of an older scheduler", "lease", o.Lease, "epoch", o.Epoch, "generation", o.Generation)
		return answer(wire.Reread), nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if newGeneration {
		a.dropOlder(o.Generation)
	}
	if at := a.attempts[o.Lease]; at != nil {
		switch {
		case at.phase == phaseEnded:
			return at.report, nil
		case at.dropped:
			return answer(wire.Busy), nil // until nothing of it runs any more
		}
		return answer(wire.Accepted), nil
	}
	switch {
	case a.journal.HasStarted(o.Lease):
		return wire.Message{Release: &wire.Release{Lease: o.Lease, Reason: "this agent started it before", Started: true}}, nil
	case a.closing || a.draining:
		return wire.Message{Release: &wire.Release{Lease: o.Lease, Reason: "the agent takes nothing new"}}, nil
	case len(a.attempts) >= a.cfg.Slots && a.occupied() >= a.cfg.Slots:
		return answer(wire.Busy), nil
	}
	if err := a.journal.Write(entryOf(journal.EntryDispatch, o), false); err != nil {
		return wire.Message{}, err
	}
	a.attempts[o.Lease] = &attempt{offer: o, answered: time.Now()}
	return answer(wire.Accepted), nil
}

// dropOlder drops the attempts of earlier recovery generations, which a restored database may not
// know. Those that have not started are forgotten, because their Start may still be in flight.
func (a *Agent) dropOlder(g fsm.Generation) {
	for lease, at := range a.attempts {
		if at.offer.Generation < g {
			a.drop(lease, at)
		}
	}
}

// drop stops an attempt that this agent no longer owns. A finished attempt keeps its report until the
// daemon refuses it.
func (a *Agent) drop(lease string, at *attempt) {
	if at.phase == phaseAccepted {
		delete(a.attempts, lease)
		return
	}
	at.dropped = true
	at.end(executor.ErrDropped)
}

func (a *Agent) occupied() int {
	n := 0
	for _, at := range a.attempts {
		if at.phase != phaseEnded {
			n++
		}
	}
	return n
}

// start starts an accepted attempt at most once. It writes the journal line, and the attempt's goroutine
// waits for the sync, which the starts that arrive meanwhile share.
func (a *Agent) start(s wire.Start, ttl time.Duration) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.attempts[s.Lease]
	if at == nil || at.phase != phaseAccepted {
		return nil // a repeated Start
	}
	deadline := at.answered.Add(ttl - a.cfg.Timing.Margin)
	if !s.Granted {
		delete(a.attempts, s.Lease)
		return nil
	}
	if a.closing || !time.Now().Before(deadline) {
		at.phase, at.report = phaseEnded, wire.Message{Release: &wire.Release{Lease: s.Lease, Reason: "the order to start came too late"}}
		return nil
	}
	line, err := a.journal.Append(entryOf(journal.EntryStart, at.offer))
	if err != nil {
		delete(a.attempts, s.Lease)
		return err
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	at.phase, at.cancel, at.tail, at.life = phaseRunning, cancel, tail.New(wire.MaxTail), &executor.Lifeline{}
	at.life.SetDeadline(deadline)
	at.kill = time.AfterFunc(time.Until(deadline), func() { cancel(executor.ErrDeadline) })
	a.tasks.Add(1)
	go func() {
		defer a.tasks.Done()
		defer cancel(nil)
		if err := a.journal.AwaitDurable(line); err != nil {
			a.abandon(at, err)
			return
		}
		at.synced.Store(true)
		a.execute(ctx, at)
	}()
	return nil
}

// abandon forgets an attempt whose start could not be synced, and stops the agent. Nothing of it has run.
func (a *Agent) abandon(at *attempt, err error) {
	at.kill.Stop()
	a.fail(err)
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.attempts, at.offer.Lease)
}

// execute runs one attempt to its end and leaves its report.
func (a *Agent) execute(ctx context.Context, at *attempt) {
	o := at.offer
	began := time.Now()
	res := a.perform(ctx, at)
	at.kill.Stop()
	report := reportOf(o.Lease, res, time.Since(began))
	e := entryOf(journal.EntryFinish, o)
	e.LogBytes = res.logBytes
	if c := report.Complete; c != nil {
		c.Tail = at.tail.Bytes()
		c.WholeLog = at.log.Equals(c.Tail)
		e.Outcome, e.ExitCode, e.Duration, e.Reason = c.Outcome, c.ExitCode, c.Duration, c.Reason
	} else {
		e.Reason = report.Release.Reason
	}
	// If this write fails, this process still reports the result. A restarted agent would release the
	// lease instead.
	if err := a.journal.Write(e, true); err != nil {
		a.fail(err)
	}
	a.log.Debug("attempt ended", "lease", o.Lease, "job", o.Job, "attempt", o.Attempt, "outcome", e.Outcome, "reason", e.Reason)
	a.mu.Lock()
	at.phase, at.report, at.silent = phaseEnded, report, res.logBytes == 0
	link := a.link
	a.mu.Unlock()
	if link != nil {
		link.reportNow()
	}
}

// settle forgets an attempt whose report a daemon has accepted or refused.
func (a *Agent) settle(c wire.Completed) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.attempts[c.Lease]
	if at == nil || at.phase != phaseEnded {
		return nil
	}
	delete(a.attempts, c.Lease)
	if at.log != nil {
		at.log.Carried <- c.LogStored // never blocks: an attempt is settled once
	}
	// An accepted completion makes an empty log final. In every other case a log stream has to.
	if at.silent && (at.report.Complete == nil || !c.Accepted) {
		empty := spool.New(a.cfg.Dir, c.Lease, 0, a.space)
		a.warn("an empty log could not be kept for the next process", empty.Create())
		empty.End()
		a.keepLogLocked(c.Lease, empty)
	}
	return a.journal.Write(entryOf(journal.EntryClose, at.offer), false)
}

func entryOf(what journal.EntryKind, o wire.Offer) journal.Entry {
	return journal.Entry{What: what, Lease: o.Lease, Job: o.Job, Attempt: o.Attempt, Epoch: o.Epoch, Generation: o.Generation}
}
