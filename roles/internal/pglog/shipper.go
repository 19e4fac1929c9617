// This file keeps the WAL of a server flowing into its store. The keeper of a host and the daemon that backs up Patroni
// both run it.
//
// A history begins with a base backup (base.go), or continues the one that a restore has replayed (switch.go). Without
// a history, the shipper drops our slots, which would fill the disk. A move or a restore of files brings such a slot
// along.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

var errStopped = errors.New("the server has stopped")

// State is what a shipper must remember across its restarts. It is a stored format.
type State struct {
	History History  `json:"history,omitzero"`
	Base    LastBase `json:"base,omitzero"`
	Image   string   `json:"image,omitempty"` // the Source.Image that has written Base, if known
	// Continues is true while the history can be restored only from the base of the one that it continues.
	Continues bool `json:"continues,omitempty"`
	// Written is the WAL that has been stored since Base; see Status. It is saved once for each SmallLog.
	Written int64 `json:"written,omitempty"`
	// Gaps lists what was found to be missing or damaged, also of earlier histories.
	Gaps []restorepoint.Gap `json:"gaps,omitempty"`
}

func (s State) isRestorable() bool { return s.hasBase() || s.Continues }

func (s State) hasBase() bool { return s.Base.End != 0 }

// Source is one run of a server.
type Source struct {
	ID     string // changes when the server is replaced
	Server Server
	Image  string // identifies the server's programs, or is "" if they are unknown
	Feed   Feed   // takes the place of the Server for the journal of a service's files
}

// Shipper begins histories, restarts their receiver, takes their base backups and reports their lag. Its methods are
// safe for concurrent use. It calls its functions with its mutex held, so they must not call it.
type Shipper struct {
	// Open returns the store with the newest credentials. The shipper keeps it until they are refused.
	Open func(context.Context) (Store, error)
	// Free and Changed are explained in Receiver.
	Free    func() (int64, error)
	Changed func()
	// Save stores the state durably. It is also called before a slot is created.
	Save func(State) error
	// Released is called once the server has no slot of ours. It is nil for a shared server, whose slot stays.
	Released func()
	// Abort is called if a goroutine of the shipper panics. Close then repeats that panic. It may be nil.
	Abort  func(error)
	Logger *slog.Logger

	jobs tasks.Children

	mu        sync.Mutex
	state     State
	source    *Source   // nil while no server runs
	beginning bool      // whether a base backup is creating a slot
	job       *Shipment // the last one, even if it has ended
	keys      *keyring  // nil until the present store is first used
	former    *formerHistory

	safeUntil, behindSince time.Time
	broken, baseProblem    string
	retryAt                time.Time
	failures               int
}

// Shipment is the goroutine that streams one history of one source, or that drops the slots.
type Shipment struct {
	source   Source
	history  string
	receiver *Receiver // nil if it drops the slots
	ctx      context.Context
	cancel   context.CancelCauseFunc
	done     chan struct{}
	counted  int64 // the part of its Status.Written that the state has
}

// Server returns the server whose WAL is shipped.
func (j *Shipment) Server() Server { return j.source.Server }

// History returns the history that is shipped.
func (j *Shipment) History() History { return j.receiver.History }

// Status returns how far the shipment has come, also after it has stopped.
func (j *Shipment) Status() Status { return j.receiver.Status() }

// HasStopped reports whether the server has stopped, or the history has ended.
func (j *Shipment) HasStopped() bool { return j.ctx.Err() != nil }

// Await returns once the store has the WAL up to a position.
func (j *Shipment) Await(ctx context.Context, p Position) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(j.ctx, func() { cancel(context.Cause(j.ctx)) })()
	return j.receiver.Await(ctx, p)
}

// Resume gives a new shipper the state that an earlier one has saved.
func (s *Shipper) Resume(state State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state.History.IsValid() {
		s.state, s.safeUntil = state, state.Base.At
	}
	s.state.Gaps = state.Gaps
}

// State returns the present state.
func (s *Shipper) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// save replaces the state, except for its gaps.
func (s *Shipper) save(state State) error {
	state.Gaps = s.state.Gaps
	if err := s.Save(state); err != nil {
		return err
	}
	s.state = state
	return nil
}

// Serve says which server runs now, or that none does. The receiver outlasts the shutdown of a server, which waits for
// it, so the caller passes nil only once that has exited.
func (s *Shipper) Serve(source *Source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.source = source
	s.steer()
}

// Close stops the receiver, and waits for it.
func (s *Shipper) Close() {
	s.Serve(nil)
	s.jobs.Wait()
}

// Continue replaces the present history by the result of [Server.Continue], whose [Switch] has been recorded.
func (s *Shipper) Continue(h History) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteProgress()
	defer s.steer()
	return s.save(State{History: h, Continues: true})
}

// giveUp ends a history. The caller holds the mutex.
func (s *Shipper) giveUp(history, why string) {
	if s.state.History.ID != history {
		return
	}
	s.noteProgress()
	if err := s.save(State{}); err != nil { // The next shipper finds the slot gone.
		s.state = State{Gaps: s.state.Gaps}
	}
	s.broken = why
	s.steer()
	s.Changed()
}

// steer starts the job that the state needs, and cancels any other. The caller holds the mutex.
func (s *Shipper) steer() {
	s.steerFormer()
	history, last := s.state.History, s.job
	dropsSlots := s.Released != nil && s.former == nil && s.source != nil && s.source.Feed == nil
	isWanted := s.source != nil && !s.beginning && (history.ID != "" || dropsSlots)
	if last != nil && !last.HasStopped() {
		if isWanted && last.source.ID == s.source.ID && last.history == history.ID {
			return
		}
		last.cancel(errStopped)
	}
	if !isWanted {
		return
	}
	s.noteProgress()
	if last == nil {
		s.jobs.Abort = s.Abort
	}
	if history.ID == "" {
		s.job = s.launch(last, nil, s.dropSlots)
	} else {
		s.job = s.launch(last, s.newReceiver(history, s.keyring().open), s.receive)
	}
}

func (s *Shipper) newReceiver(h History, open func(context.Context, error) (Store, error)) *Receiver {
	return &Receiver{
		Server: s.source.Server, History: h, Open: open, Free: s.Free, Changed: s.Changed, NeedsSlot: s.needsSlot,
		Logger: s.Logger, Feed: s.source.Feed, requests: make(chan *request),
		FoundGap: func(g restorepoint.Gap) { s.NoteGaps([]restorepoint.Gap{g}) },
	}
}

// launch runs a job on the present source, once the last one has ended. That and the receiver may be nil.
func (s *Shipper) launch(last *Shipment, r *Receiver, run func(*Shipment)) *Shipment {
	job := &Shipment{source: *s.source, receiver: r, done: make(chan struct{})}
	if r != nil {
		job.history = r.History.ID
	}
	job.ctx, job.cancel = context.WithCancelCause(context.Background())
	s.jobs.Go(func() {
		defer close(job.done)
		if last != nil {
			<-last.done
		}
		run(job)
	})
	return job
}

func (s *Shipper) receive(job *Shipment) {
	if err := job.receiver.Run(job.ctx); errors.Is(err, ErrBroken) {
		s.Logger.Info("a stream of the continuous backup has ended", "history", job.history, "why", err)
		job.cancel(err)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.former != nil && s.former.history.ID == job.history {
			s.endFormer()
		}
		s.giveUp(job.history, err.Error())
	}
}

func (s *Shipper) dropSlots(job *Shipment) {
	pause := backoff.Pause{First: 100 * time.Millisecond, Limit: time.Minute}
	for job.Server().DropSlots(job.ctx) != nil {
		if pause.Sleep(job.ctx) != nil {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !job.HasStopped() {
		s.Released()
	}
}

// shipping returns the job of the present history, or nil. The caller holds the mutex.
func (s *Shipper) shipping() *Shipment {
	if j := s.job; j != nil && j.receiver != nil && j.history == s.state.History.ID {
		return j
	}
	return nil
}

// noteProgress returns the receiver's status, and remembers up to when the data is safe. The caller holds the mutex.
func (s *Shipper) noteProgress() (status Status) {
	if job := s.shipping(); job != nil {
		status = job.Status()
		s.countWritten(status.Written - job.counted)
		job.counted = status.Written
	}
	if s.state.isRestorable() && status.SafeUntil.After(s.safeUntil) {
		s.safeUntil = status.SafeUntil
	}
	return status
}

func (s *Shipper) countWritten(bytes int64) {
	before := s.state.Written
	s.state.Written += bytes
	if s.state.hasBase() && s.state.Written/SmallLog != before/SmallLog {
		_ = s.Save(s.state) // At worst, the next shipper takes a base backup a little later.
	}
}

// Last returns the last shipment of the present history, which may have stopped. It returns nil until that history has
// a base backup.
func (s *Shipper) Last() *Shipment {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.state.hasBase() {
		return nil
	}
	return s.shipping()
}

// ErrNoBase says that no history with a base backup is being shipped.
var ErrNoBase = errors.New("there is no base backup yet")

// Running is like Last, but returns only a shipment that has not stopped.
func (s *Shipper) Running() (*Shipment, error) {
	if job := s.Last(); job != nil && !job.HasStopped() {
		return job, nil
	}
	return nil, ErrNoBase
}

// Progress says how far the WAL is stored.
type Progress struct {
	History   string // the present history, once it has a base backup
	Current   bool   // it can be restored, and its receiver keeps up
	SafeUntil time.Time
	// BehindSince is zero while Current is true, and while no server runs.
	BehindSince time.Time
	// These say why the receiver is behind, why the last base backup has failed, and why the slot does not advance.
	Problem, BaseProblem, SlotProblem string
	// These are explained in Status.
	Unlogged []string
	Delays   []Delay
	DayBytes int64
	// Gaps is explained in State. HasGap is true while one of them awaits the next base backup.
	Gaps   []restorepoint.Gap
	HasGap bool
}

// Progress returns how far the WAL is stored.
func (s *Shipper) Progress() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	status, runs := s.noteProgress(), s.source != nil
	p := Progress{SafeUntil: s.safeUntil.UTC(), BaseProblem: s.baseProblem, Unlogged: status.Unlogged}
	p.Delays, p.DayBytes = status.Delays, status.DayBytes
	gap, hasGap := s.state.openGap()
	p.Gaps, p.HasGap = s.state.Gaps, hasGap
	if hasGap {
		p.SafeUntil = gap.From
	}
	p.Current = runs && status.Current && s.state.isRestorable() && !hasGap
	if s.state.hasBase() {
		p.History = s.state.History.ID
	}
	if p.Current || !runs {
		s.behindSince = time.Time{}
	} else if s.behindSince.IsZero() {
		s.behindSince = time.Now().UTC()
	}
	if !p.Current {
		p.BehindSince, p.Problem = s.behindSince, cmp.Or(gap.Cause, status.Problem, s.broken)
	} else if status.Slot.Lasts() {
		p.SlotProblem = status.Slot.Cause
	}
	return p
}
