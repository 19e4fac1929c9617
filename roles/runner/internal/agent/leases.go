// This file implements the table of an agent's leases, which starts each lease at most once. link.Leases documents its
// exported methods.

package agent

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/runner/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/shipping"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

type leaseTable struct {
	slots     int
	timing    wire.Timing
	log       *slog.Logger
	journal   *journal.Journal
	fail      func(error) // stops the agent
	logs      *shipping.Shipper
	run       func(context.Context, attempt.Job) (report wire.Message, logBytes int64)
	reportNow func()
	attempts  sync.WaitGroup

	mu       sync.Mutex
	held     map[string]*lease
	closing  bool // the agent is stopping
	draining bool
}

// adopt loads the unsent results and logs that the agent's previous process left behind. It does not restart any job.
func (t *leaseTable) adopt() error {
	for id, e := range t.journal.Unclosed() {
		t.held[id] = adopted(e)
	}
	withLogs, err := t.logs.Resume()
	for _, id := range withLogs {
		if l := t.held[id]; l != nil {
			l.silent = false
		}
	}
	return err
}

// checkJournal stops the agent if err has left the journal unusable, and returns err. The agent cannot
// continue without the journal, which is all that keeps a job from starting twice.
func (t *leaseTable) checkJournal(err error) error {
	if err != nil && t.journal.Failed() != nil {
		t.fail(t.journal.Failed())
	}
	return err
}

func (t *leaseTable) Answer(o wire.Offer) (wire.Message, error) {
	current, newGeneration, err := t.journal.Admit(o.Role, journal.Watermark{Generation: o.Generation, Epoch: o.Epoch})
	if err != nil {
		return wire.Message{}, t.checkJournal(err)
	}
	if !current {
		t.log.Info("refused a job offer from an outdated scheduler epoch", "lease", o.Lease, "epoch", o.Epoch, "generation", o.Generation)
		return answer(o.Lease, wire.Reread), nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if newGeneration { // Drop the leases of earlier generations, because a database that was restored from a backup may not know them.
		for _, l := range t.held {
			if l.Offer.Generation < o.Generation {
				t.drop(l)
			}
		}
	}
	switch l := t.held[o.Lease]; {
	case l != nil && l.phase == phaseEnded:
		return l.report, nil
	case l != nil && l.dropped:
		// The agent has lost this lease and is killing its job. Refuse the offer as busy until all its processes have exited.
		return answer(o.Lease, wire.Busy), nil
	case l != nil:
		return answer(o.Lease, wire.Accepted), nil
	case t.journal.HasStarted(o.Lease):
		return wire.Message{Release: &wire.Release{Lease: o.Lease, Reason: "this agent has already started this attempt", Started: true}}, nil
	case t.closing || t.draining:
		return wire.Message{Release: &wire.Release{Lease: o.Lease, Reason: "the agent is not accepting new jobs"}}, nil
	case len(t.held) >= t.slots && t.occupied() >= t.slots:
		return answer(o.Lease, wire.Busy), nil
	}
	if err := t.journal.Write(entryOf(journal.EntryDispatch, o), false); err != nil {
		return wire.Message{}, t.checkJournal(err)
	}
	t.held[o.Lease] = &lease{Job: attempt.Job{Offer: o}, answered: time.Now()}
	return answer(o.Lease, wire.Accepted), nil
}

func (t *leaseTable) occupied() (slots int) {
	for _, l := range t.held {
		if l.phase != phaseEnded {
			slots++
		}
	}
	return slots
}

// Start handles the daemon's Start message for a lease. It writes a journal entry, but does not sync
// it. The attempt's goroutine waits for the sync, so that concurrent starts can share one fsync.
func (t *leaseTable) Start(s wire.Start, ttl time.Duration) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.held[s.Lease]
	if l == nil || l.phase != phaseAccepted {
		return nil // Ignore a repeated Start message.
	}
	if !s.Granted {
		delete(t.held, s.Lease)
		return nil
	}
	deadline := l.answered.Add(ttl - t.timing.Margin)
	if t.closing || !time.Now().Before(deadline) {
		const reason = "the job was not started, because the agent is stopping or the lease is about to expire"
		l.phase, l.report = phaseEnded, wire.Message{Release: &wire.Release{Lease: s.Lease, Reason: reason}}
		return nil
	}
	line, err := t.journal.Append(entryOf(journal.EntryStart, l.Offer))
	if err != nil {
		delete(t.held, s.Lease)
		return t.checkJournal(err)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	l.phase, l.cancel = phaseRunning, cancel
	l.Life, l.Tail, l.Log = executor.NewLifeline(deadline), tail.New(wire.MaxTail), t.logs.NewLog(s.Lease, l.Offer.LogLimit)
	l.kill = time.AfterFunc(time.Until(deadline), func() { cancel(executor.ErrDeadline) })
	t.attempts.Go(func() {
		defer cancel(nil)
		defer l.kill.Stop()
		t.execute(ctx, l, line)
	})
	return nil
}

// execute runs a lease's attempt once its journal entry is durable, and queues its report.
func (t *leaseTable) execute(ctx context.Context, l *lease, line uint64) {
	if err := t.journal.AwaitDurable(line); err != nil {
		t.fail(err)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.held, l.Offer.Lease)
		return
	}
	l.synced.Store(true)
	report, logBytes := t.run(ctx, l.Job)
	e := finishEntry(l.Offer, report, logBytes)
	// If the journal write fails, the agent still reports the job's result. But if it restarts first, the result is lost and it gives up the lease.
	if err := t.journal.Write(e, true); err != nil {
		t.fail(err)
	}
	t.log.Debug("attempt ended", "lease", e.Lease, "job", e.Job, "attempt", e.Attempt, "outcome", e.Outcome, "reason", e.Reason)
	t.mu.Lock()
	l.phase, l.report, l.silent = phaseEnded, report, logBytes == 0
	t.mu.Unlock()
	t.reportNow()
}

func (t *leaseTable) Settle(c wire.Completed) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.held[c.Lease]
	if l == nil || l.phase != phaseEnded {
		return nil
	}
	delete(t.held, c.Lease)
	if l.Log != nil {
		l.Log.Carried <- c.LogStored // This send never blocks, because Settle reaches this point only once for each lease.
	}
	// The job printed nothing, but its empty log must still be marked as finished. The daemon does that
	// when it accepts the job's result. Otherwise the agent has to do it through a log stream.
	if l.silent && (l.report.Complete == nil || !c.Accepted) {
		t.logs.FinishEmpty(c.Lease)
	}
	return t.checkJournal(t.journal.Write(entryOf(journal.EntryClose, l.Offer), false))
}

func (t *leaseTable) Known() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.AppendSeq([]string{}, maps.Keys(t.held))
}

func (t *leaseTable) Heartbeat() wire.Beat {
	t.mu.Lock()
	defer t.mu.Unlock()
	beat := wire.Beat{Closing: t.closing}
	for id, l := range t.held {
		if l.phase == phaseRunning && l.synced.Load() {
			work, note := l.Life.Heartbeat()
			beat.Leases = append(beat.Leases, wire.Progress{Lease: id, Bytes: l.Tail.Total(), Work: work, Note: note})
		}
	}
	return beat
}

// Reports returns the unsent messages about finished leases. If repeat is true, it also returns those already sent, and
// repeats each acceptance of a job offer that is still unanswered. The repetition is needed because the database may commit
// an acceptance without the daemon noticing. The job is then never offered again, and its lease would occupy a slot forever.
func (t *leaseTable) Reports(repeat bool) (messages []wire.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, l := range t.held {
		switch {
		case l.phase == phaseEnded && (repeat || !l.reported):
			l.reported = true
			messages = append(messages, l.report)
		case repeat && l.phase == phaseAccepted && time.Since(l.answered) >= t.timing.Retry:
			messages = append(messages, answer(id, wire.Accepted))
		}
	}
	return messages
}

// each calls f, with the mutex held, for each lease in ids that is in the table.
func (t *leaseTable) each(ids []string, f func(*lease)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if l := t.held[id]; l != nil {
			f(l)
		}
	}
}

func (t *leaseTable) Extend(ids []string, deadline time.Time) {
	t.each(ids, func(l *lease) {
		if l.phase == phaseRunning {
			l.kill.Reset(time.Until(deadline))
			l.Life.SetDeadline(deadline)
		}
	})
}

func (t *leaseTable) Cancel(id string) {
	t.each([]string{id}, func(l *lease) { l.end(attempt.ErrCancelled) })
}

func (t *leaseTable) Drop(ids []string) { t.each(ids, t.drop) }

// drop handles the loss of a lease. If the job has not started, drop forgets the lease, so that a late Start
// message cannot start it. A running job is cancelled. A finished job's result is kept until a daemon rejects it.
func (t *leaseTable) drop(l *lease) {
	if l.phase == phaseAccepted {
		delete(t.held, l.Offer.Lease)
		return
	}
	l.dropped = true
	l.end(executor.ErrDropped)
}

func (t *leaseTable) SetDraining(on bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.draining = on
}

func (t *leaseTable) Disconnected() {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.held, func(_ string, l *lease) bool { return l.phase == phaseAccepted })
}

func (t *leaseTable) isRunning(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held[id] != nil && t.held[id].phase == phaseRunning
}

func (t *leaseTable) hasReports() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.occupied() < len(t.held)
}

// close refuses new leases from now on. The channel idle is closed once no attempt is running.
func (t *leaseTable) close() (idle <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closing = true
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		t.attempts.Wait()
	}()
	return ended
}

// stop cancels every running attempt.
func (t *leaseTable) stop() { t.each(t.Known(), func(l *lease) { l.end(attempt.ErrStopping) }) }
