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
}

func (s State) isRestorable() bool { return s.hasBase() || s.Continues }

func (s State) hasBase() bool { return s.Base.End != 0 }

// Source is one run of a server.
type Source struct {
	ID     string // changes when the server is replaced
	Server Server
	Image  string // identifies the server's programs, or is "" if they are unknown
}

// Shipper begins histories, restarts their receiver, takes their base backups and reports their lag. Its methods are
// safe for concurrent use. It calls its functions with its mutex held, so they must not call it.
type Shipper struct {
	// Open, Free and Changed are explained in Receiver.
	Open    func(context.Context) (Store, error)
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
}

// State returns the present state.
func (s *Shipper) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

func (s *Shipper) save(state State) error {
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

// Reset ends the present history, because its store is no longer used.
func (s *Shipper) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.History.ID != "" {
		s.giveUp(s.state.History.ID, "")
		s.safeUntil = time.Time{}
	}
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
		s.state = State{}
	}
	s.broken = why
	s.steer()
	s.Changed()
}

// steer starts the job that the state needs, and cancels any other. The caller holds the mutex.
func (s *Shipper) steer() {
	history, last := s.state.History, s.job
	isWanted := s.source != nil && !s.beginning && (history.ID != "" || s.Released != nil)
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
	job, run := &Shipment{source: *s.source, history: history.ID, done: make(chan struct{})}, s.dropSlots
	if history.ID != "" {
		job.receiver = &Receiver{Server: job.Server(), History: history, Open: s.Open, Free: s.Free, Changed: s.Changed}
		run = s.receive
	}
	job.ctx, job.cancel = context.WithCancelCause(context.Background())
	s.job = job
	if last == nil {
		s.jobs.Abort = s.Abort
	}
	s.jobs.Go(func() {
		defer close(job.done)
		if last != nil {
			<-last.done
		}
		run(job)
	})
}

func (s *Shipper) receive(job *Shipment) {
	if err := job.receiver.Run(job.ctx); errors.Is(err, ErrBroken) {
		s.Logger.Info("a history of the log has ended", "history", job.history, "why", err)
		job.cancel(err)
		s.mu.Lock()
		defer s.mu.Unlock()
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
	}
	if s.state.isRestorable() && status.SafeUntil.After(s.safeUntil) {
		s.safeUntil = status.SafeUntil
	}
	return status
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
var ErrNoBase = errors.New("the log has no base yet")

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
	// Unlogged is explained in Status.
	Unlogged []string
}

// Progress returns how far the WAL is stored.
func (s *Shipper) Progress() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	status, runs := s.noteProgress(), s.source != nil
	p := Progress{SafeUntil: s.safeUntil.UTC(), BaseProblem: s.baseProblem, Unlogged: status.Unlogged}
	p.Current = runs && status.Current && s.state.isRestorable()
	if s.state.hasBase() {
		p.History = s.state.History.ID
	}
	if p.Current || !runs {
		s.behindSince = time.Time{}
	} else if s.behindSince.IsZero() {
		s.behindSince = time.Now().UTC()
	}
	if !p.Current {
		p.BehindSince, p.Problem = s.behindSince, cmp.Or(status.Problem, s.broken)
	} else if status.Slot.Lasts() {
		p.SlotProblem = status.Slot.Cause
	}
	return p
}
