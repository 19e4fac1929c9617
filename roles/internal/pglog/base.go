// This file takes the base backups of a shipper, and says when the next is due.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// BaseEvery is the age from which a base is replaced.
	BaseEvery = 23 * time.Hour
	// SmallLog is the size of a log, in bytes, that needs no new base.
	SmallLog = 64 << 20
	// BaseRetry is the longest pause after a base backup that has failed.
	BaseRetry = 5 * time.Minute
	// CatchUpLimit is how long a base backup or a drill waits for the store.
	CatchUpLimit = 10 * time.Minute
)

// LastBase describes the newest base of a history. It is zero without one, and it is a stored format.
type LastBase struct {
	End   Position  `json:"end"`
	At    time.Time `json:"at"`
	Bytes int64     `json:"bytes"`
}

// IsBaseDue reports whether the last base backup is missing, older than `age`, smaller than the WAL since, of another
// image, or followed by a gap. It also returns the time before which a failed attempt should not be repeated unasked.
func (s *Shipper) IsBaseDue(age time.Duration) (isDue bool, retryAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteProgress()
	last := s.state.Base
	_, hasGap := s.state.openGap()
	isOutgrown := s.state.Written > max(last.Bytes, SmallLog) &&
		(!s.state.History.IsJournal || s.state.Written > smallJournal)
	areImagesKnown := s.source != nil && s.source.Image != "" && s.state.Image != ""
	hasOtherImage := areImagesKnown && s.source.Image != s.state.Image
	return last.End == 0 || time.Since(last.At).Abs() >= age || isOutgrown || hasOtherImage || hasGap, s.retryAt
}

// BaseJob says where a base backup goes, and how its files get there.
type BaseJob struct {
	Repository restic.Repository
	Store      Store
	// Copy stores the server's files in the repository, within [Server.TakeBase] or [Server.StreamBase]. It returns
	// their snapshot, and the position that those return.
	Copy func(context.Context, *Shipment) (restic.Snapshot, Position, error)
	// Expires lets the job delete the base backups and the WAL that are older than the [Retention].
	Expires bool
}

// TakenBase is the result of a [BaseJob].
type TakenBase struct {
	Snapshot restic.Snapshot
	Listing  restic.Listing // what the repository has afterwards
	// Unexpired is the error of the deletions, or nil.
	Unexpired error
}

// TakeBase takes a base backup. Without a history, it begins one.
func (s *Shipper) TakeBase(ctx context.Context, job BaseJob) (taken TakenBase, err error) {
	keys, err := s.checkSource(ctx)
	if err != nil {
		return taken, s.FailBase(err)
	}
	// The listing also keeps a history from beginning beside a repository that is away or does not exist.
	if taken.Listing, err = job.Repository.List(ctx); err != nil {
		return taken, s.FailBase(err)
	}
	shipment, err := s.continueOrBegin(ctx, keys)
	if err != nil {
		return taken, s.FailBase(err)
	}
	var base LastBase
	if taken.Snapshot, base.End, err = job.Copy(ctx, shipment); err == nil {
		base.At, base.Bytes = time.Now().UTC(), taken.Snapshot.Base.Bytes
		catchUp, cancel := context.WithTimeout(ctx, CatchUpLimit)
		defer cancel()
		err = shipment.Await(catchUp, base.End)
	}
	if err := s.conclude(shipment, base, err); err != nil {
		return taken, err
	}
	keys.keep(job.Store) // It has taken the label, so its credentials work.
	taken.Listing.Bases = append(taken.Listing.Bases, taken.Snapshot)
	if job.Expires {
		taken.Unexpired = Expire(ctx, job.Repository, job.Store, &taken.Listing, taken.Snapshot.Origin)
	}
	return taken, nil
}

// checkSource returns an error unless the server streams its WAL, without which a base backup is useless. It also
// returns the keyring of the present store.
func (s *Shipper) checkSource(ctx context.Context) (*keyring, error) {
	s.mu.Lock()
	keys, source, isStreaming := s.keyring(), s.source, s.noteProgress().Current
	s.mu.Unlock()
	if source == nil || isStreaming || source.Feed != nil {
		return keys, nil
	}
	return keys, source.Server.checkStream(ctx)
}

// continueOrBegin returns the running job of the present history. Without one, it begins a history.
func (s *Shipper) continueOrBegin(ctx context.Context, keys *keyring) (*Shipment, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys != keys {
		return nil, errors.New("the repository has changed")
	}
	if s.state.History.ID == "" && s.source != nil {
		if err := s.begin(ctx); err != nil {
			return nil, err
		}
	}
	if job := s.shipping(); job != nil && !job.HasStopped() {
		return job, nil
	}
	return nil, errStopped
}

// begin creates a slot. The caller holds the mutex, which begin releases meanwhile.
func (s *Shipper) begin(ctx context.Context) error {
	if err := s.save(State{}); err != nil { // The next shipper must know that there may be a slot.
		return err
	}
	s.beginning = true
	s.steer()
	last, source, spared := s.job, *s.source, s.formerID()
	s.mu.Unlock()
	if last != nil {
		<-last.done
	}
	history, err := source.begin(ctx, spared)
	s.mu.Lock()
	if err == nil {
		err = s.save(State{History: history})
	}
	s.beginning = false
	s.steer()
	return err
}

func (s Source) begin(ctx context.Context, spared string) (History, error) {
	if s.Feed == nil {
		return s.Server.Begin(ctx, spared)
	}
	h, err := newHistory()
	h.IsJournal = true
	return h, err
}

// conclude records the outcome of an attempt to copy the server.
func (s *Shipper) conclude(shipment *Shipment, base LastBase, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.state.History.ID != shipment.history {
		err = errors.New(cmp.Or(s.broken, "the continuous backup has been turned off"))
	}
	if err == nil {
		s.noteProgress()
		err = s.save(State{History: s.state.History, Base: base, Image: shipment.source.Image})
	}
	if err != nil {
		if !s.state.isRestorable() {
			s.giveUp(shipment.history, s.broken)
		}
		return s.fail(err)
	}
	s.closeGaps(base.At)
	s.endFormer()
	s.broken, s.baseProblem, s.failures, s.retryAt = "", "", 0, time.Time{}
	s.Changed()
	return nil
}

// FailBase records that a base backup has failed, and returns the error to report.
func (s *Shipper) FailBase(cause error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fail(cause)
}

func (s *Shipper) fail(cause error) error {
	s.baseProblem, s.retryAt = cause.Error(), time.Now().Add(backoff.Delay(s.failures, 5*time.Second, BaseRetry))
	s.failures++
	s.Changed()
	return fmt.Errorf("the base backup has failed: %w", cause)
}
