// Package shipping sends logs from the agent's spools to whichever daemon is connected, and resumes each log at its
// stored length.
package shipping

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	// logKeep is how long the agent keeps trying to upload a job's log. It counts from the end of the attempt, or from the agent's restart.
	logKeep = 10 * time.Minute
	// maxLogStreams limits the streams that logs may use, because a job that prints continuously keeps its stream open. The
	// remaining streams are reserved for inputs and outputs.
	maxLogStreams = transfer.MaxStreams - 16
)

// Journal records the length of each job log that has not been fully uploaded yet.
type Journal interface {
	LogBytes(lease string) int64
	ForgetLog(lease string)
}

// Config holds a Shipper's dependencies.
type Config struct {
	Dir     string // the agent's directory
	Space   *spool.Space
	Streams *transfer.Streams
	Journal Journal
	Logger  *slog.Logger
}

// Shipper uploads job logs to the daemons, with one goroutine for each log.
type Shipper struct {
	cfg     Config
	life    context.Context
	running sync.WaitGroup
	pending atomic.Int32
	turns   chan struct{} // a semaphore with one token for each open log stream
	waiting atomic.Int32  // the number of logs waiting for the semaphore
}

// New returns a Shipper that works until ctx is done. After a restart, the agent resumes the logs that were not fully uploaded.
func New(ctx context.Context, cfg Config) *Shipper {
	return &Shipper{cfg: cfg, life: ctx, turns: make(chan struct{}, maxLogStreams)}
}

// NewLog returns the spool for an attempt's log. The upload begins when the first byte is written.
func (sh *Shipper) NewLog(lease string, limit int64) *spool.Spool {
	s := spool.New(sh.cfg.Dir, lease, limit, sh.cfg.Space)
	s.Carried = make(chan bool, 1)
	s.Begun = func() { sh.begin(lease, s) }
	return s
}

// FinishEmpty finalizes the log of an attempt that wrote no output.
func (sh *Shipper) FinishEmpty(lease string) {
	s := spool.New(sh.cfg.Dir, lease, 0, sh.cfg.Space)
	if err := s.Create(); err != nil {
		sh.cfg.Logger.Warn("an empty log could not be saved for upload after the agent's restart", "err", err)
	}
	s.End()
	sh.begin(lease, s)
}

// Resume ships the logs that the agent's previous process left, and returns their leases.
func (sh *Shipper) Resume() (leases []string, err error) {
	left, err := spool.Left(sh.cfg.Dir, sh.cfg.Space)
	for lease, s := range left {
		s.Compare(sh.cfg.Journal.LogBytes(lease))
		sh.begin(lease, s)
		leases = append(leases, lease)
	}
	return leases, err
}

// Pending returns the number of logs that are being shipped.
func (sh *Shipper) Pending() int { return int(sh.pending.Load()) }

// Wait returns when no log is being shipped.
func (sh *Shipper) Wait() { sh.running.Wait() }

func (sh *Shipper) begin(lease string, s *spool.Spool) {
	sh.pending.Add(1)
	sh.running.Go(func() {
		defer sh.pending.Add(-1)
		switch err := sh.ship(lease, s); {
		case err == nil:
		case transfer.IsFinal(err):
			sh.cfg.Logger.Warn("the upload of a job's log was refused, so the rest of that log is dropped", "lease", lease, "err", err)
		case sh.life.Err() == nil:
			sh.cfg.Logger.Warn("a log could not be stored in time; the rest of it is dropped", "lease", lease)
		default: // Keep the spool file, so that the agent uploads it after a restart.
			if err := s.Close(); err != nil {
				sh.cfg.Logger.Warn("a log file could not be closed", "err", err)
			}
			return
		}
		if err := s.Remove(); err != nil {
			sh.cfg.Logger.Warn("a log file could not be removed", "err", err)
		}
		sh.cfg.Journal.ForgetLog(lease)
	})
}

// ship sends a log until it is fully stored, a daemon refuses it permanently, logKeep passes or the agent stops.
func (sh *Shipper) ship(lease string, s *spool.Spool) error {
	ctx, cancel := context.WithCancel(sh.life)
	defer cancel()
	if storedWithCompletion(ctx, s) {
		return nil
	}
	var giveUp *time.Timer
	pause := transfer.Backoff()
	for ctx.Err() == nil {
		size, ended := s.State()
		if ended && giveUp == nil {
			giveUp = time.AfterFunc(logKeep, cancel)
			defer giveUp.Stop()
		}
		if size == 0 && !ended {
			awaitGrowth(ctx, s)
			continue
		}
		switch progress, err := sh.takeTurn(ctx, lease, s); {
		case progress == logStored, transfer.IsFinal(err):
			return err
		case progress == logYielded:
			pause.Reset()
		case err == nil: // The job has printed nothing new.
			awaitGrowth(ctx, s)
		default:
			if progress == logMoved {
				pause.Reset()
			}
			sh.cfg.Logger.Debug("a log stream ended early", "lease", lease, "err", err)
			_ = pause.Sleep(ctx) // The error is ignored, because the loop checks ctx.
		}
	}
	return ctx.Err()
}

// takeTurn waits in FIFO order until a log stream is free, and then sends the pending output on it.
func (sh *Shipper) takeTurn(ctx context.Context, lease string, s *spool.Spool) (shipped, error) {
	if err := sh.awaitTurn(ctx); err != nil {
		return logStuck, err
	}
	defer func() { <-sh.turns }()
	stream, err := sh.cfg.Streams.Open(ctx, wire.Transfer{Log: &wire.Log{Lease: lease}}, transfer.StallTimeout)
	if err != nil {
		return logStuck, err
	}
	defer stream.Close()
	return send(ctx, stream, s, func() bool { return sh.waiting.Load() > 0 })
}

func (sh *Shipper) awaitTurn(ctx context.Context) error {
	sh.waiting.Add(1)
	defer sh.waiting.Add(-1)
	select {
	case sh.turns <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// storedWithCompletion reports whether a job's whole log was stored as part of its completion message, so that no
// upload is needed. That saves a short job a stream, a blob and three transactions. It waits briefly for the job
// to finish. The wait does not delay an upload, because the first chunk would be buffered for as long anyway.
func storedWithCompletion(ctx context.Context, s *spool.Spool) bool {
	if s.Carried == nil {
		return false
	}
	due := time.NewTimer(time.Until(s.Began.Add(wire.LogFlushInterval)))
	defer due.Stop()
	for size, _ := s.State(); size <= wire.MaxTail; size, _ = s.State() {
		select {
		case stored := <-s.Carried:
			return stored
		case <-s.Grew:
		case <-due.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// awaitGrowth waits until the spool has new output, or the log has ended.
func awaitGrowth(ctx context.Context, s *spool.Spool) {
	select {
	case <-s.Grew:
	case <-ctx.Done():
	}
}
