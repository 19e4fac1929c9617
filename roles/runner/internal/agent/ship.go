// Shipping logs: from the agent's spools to whichever daemon it is linked to, resumed where the stored log ends.

package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// logLinger is how long an idle stream stays open.
	logLinger = 5 * time.Second
	// logKeep is how long shipping is retried after the attempt finished or the agent restarted.
	logKeep = 10 * time.Minute
	// ackTimeout is how long a daemon may take to store one chunk.
	ackTimeout = 30 * time.Second
	// logTurn is how long a log keeps its stream while others wait for one. It is long enough to send what
	// was pending when the turn began.
	logTurn = 2 * wire.LogFlushInterval
	// maxStreams bounds the transfer streams of one agent, below what a daemon lets one peer open.
	maxStreams = 64
	// maxLogStreams limits log streams, which a job that writes continuously never closes. The remaining
	// streams are reserved for inputs and outputs.
	maxLogStreams = maxStreams - 16

	retryFirst = 200 * time.Millisecond
	retryMax   = 5 * time.Second
)

// ship sends a log until it is fully stored, a daemon refuses it permanently, logKeep passes or the
// agent stops. It then removes the spool, unless the agent stopped: the next process resumes it.
func (a *Agent) ship(lease string, s *spool.Spool) {
	ctx, cancel := context.WithCancel(a.transfers)
	defer cancel()
	if carried(ctx, s) {
		a.warn("a stored log could not be removed", a.removeLog(lease, s))
		return
	}
	var bound *time.Timer
	pause := backoff.Pause{First: retryFirst, Limit: retryMax}
	for ctx.Err() == nil {
		size, ended := s.State()
		if ended && bound == nil {
			bound = time.AfterFunc(logKeep, cancel)
			defer bound.Stop()
		}
		if size == 0 && !ended {
			a.grown(ctx, s)
			continue
		}
		progress, err := a.shipOnce(ctx, lease, s)
		var refused *wire.Refused
		switch {
		case err == nil && progress == logStored, errors.As(err, &refused) && !refused.Retry:
			if err != nil {
				a.log.Warn("a log was refused; its rest is dropped", "lease", lease, "err", err)
			}
			a.warn("a stored log could not be removed", a.removeLog(lease, s))
			return
		case err == nil && progress == logYielded: // waits for its next turn
			pause.Reset()
			continue
		case err == nil: // quiet
			a.grown(ctx, s)
			continue
		case progress == logMoved:
			pause.Reset()
		}
		a.log.Debug("a log stream ended early", "lease", lease, "err", err)
		_ = pause.Sleep(ctx)
	}
	if a.transfers.Err() != nil {
		a.warn("a log file could not be closed", s.Close())
		return
	}
	a.log.Warn("a log could not be stored in time; its rest is dropped", "lease", lease)
	a.warn("a dropped log could not be removed", a.removeLog(lease, s))
}

// carried holds a new log back for as long as its first chunk would wait anyway, and reports whether the
// attempt's completion has stored it meanwhile. That saves a short job a stream, a blob and three transactions.
func carried(ctx context.Context, s *spool.Spool) bool {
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

func (a *Agent) removeLog(lease string, s *spool.Spool) error {
	defer a.journal.ForgetLog(lease)
	return s.Remove()
}

// grown waits until the spool has more, or has ended.
func (a *Agent) grown(ctx context.Context, s *spool.Spool) {
	select {
	case <-s.Grew:
	case <-ctx.Done():
	}
}

// shipped is how far one stream came.
type shipped uint8

const (
	logStuck   shipped = iota // nowhere
	logMoved                  // something was stored
	logYielded                // its turn was over, and there is more
	logStored                 // all of it, and the log has ended
)

// shipOnce sends pending output on one stream. It also returns nil when the stream went idle or its
// turn is over.
func (a *Agent) shipOnce(ctx context.Context, lease string, s *spool.Spool) (shipped, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := a.awaitTurn(ctx); err != nil {
		return logStuck, err
	}
	defer func() { <-a.logStreams }()
	stream, ready, err := a.openTransfer(ctx, wire.Transfer{Log: &wire.Log{Lease: lease}})
	if err != nil {
		return logStuck, err
	}
	defer stream.done()
	if err := s.Resume(ready.Offset); err != nil {
		return logStuck, err
	}
	l := &logStream{TransferStream: stream.TransferStream, spool: s, sent: ready.Offset, acked: ready.Offset}
	opened := time.Now()
	l.active = opened
	if ready.Offset == 0 {
		l.first = s.Began
	}
	for {
		size, ended := s.State()
		over := a.logsWait.Load() > 0 && time.Since(opened) >= logTurn
		switch {
		case l.acked > size:
			return l.moved(), &wire.Refused{Reason: fmt.Sprintf("%d bytes of it are stored, which is more than there are", l.acked)}
		case !over && l.flying < wire.LogWindow && (size-l.sent >= wire.MaxData || ended && size > l.sent || l.sent < size && l.due()):
			err = l.chunk(ctx, min(size-l.sent, wire.MaxData))
		case l.flying > 0:
			err = l.ack(ctx)
		case ended && l.acked == size:
			if err := l.finish(ctx, size); err != nil {
				return l.moved(), err
			}
			return logStored, nil
		case over && l.acked < size:
			return logYielded, nil
		case over, l.sent == size && time.Since(l.active) >= logLinger:
			return l.moved(), nil
		default:
			err = l.more(ctx)
		}
		if err != nil {
			return l.moved(), err
		}
	}
}

// awaitTurn acquires one of the log streams, first come first served.
func (a *Agent) awaitTurn(ctx context.Context) error {
	a.logsWait.Add(1)
	defer a.logsWait.Add(-1)
	select {
	case a.logStreams <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// logStream is one stream of one log.
type logStream struct {
	wire.TransferStream
	spool       *spool.Spool
	buf         []byte
	sent, acked int64
	flying      int // chunks sent and not acknowledged
	stored      bool
	first       time.Time // when what is unsent was first seen
	active      time.Time // when something was last sent
}

func (l *logStream) moved() shipped {
	if l.stored {
		return logMoved
	}
	return logStuck
}

// due reports whether a partial chunk has waited long enough to be sent.
func (l *logStream) due() bool {
	if l.first.IsZero() {
		l.first = time.Now()
	}
	return time.Since(l.first) >= wire.LogFlushInterval
}

func (l *logStream) chunk(ctx context.Context, n int64) error {
	l.buf = slices.Grow(l.buf[:0], int(n)) // most logs are far shorter than a chunk
	p := l.buf[:n]
	if err := l.spool.Read(p, l.sent); err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	if err := l.bounded(ctx, func(ctx context.Context) error {
		return l.Send(ctx, wire.Frame{Chunk: &wire.Chunk{Offset: l.sent, Data: p}})
	}); err != nil {
		return err
	}
	l.sent += n
	l.flying++
	l.first, l.active = time.Time{}, time.Now()
	return nil
}

func (l *logStream) ack(ctx context.Context) error {
	return l.bounded(ctx, func(ctx context.Context) error {
		f, err := l.Receive(ctx)
		if err != nil {
			return err
		}
		if f.Ack == nil || f.Ack.Offset <= l.acked || f.Ack.Offset > l.sent {
			return errors.New("the daemon acknowledges what was not sent")
		}
		l.acked = f.Ack.Offset
		l.flying--
		l.stored = true
		return nil
	})
}

// finish makes the stored log final.
func (l *logStream) finish(ctx context.Context, size int64) error {
	return l.bounded(ctx, func(ctx context.Context) error {
		if err := l.Send(ctx, wire.Frame{End: &wire.End{Size: size}}); err != nil {
			return err
		}
		f, err := l.Receive(ctx)
		if err == nil && f.Done == nil {
			err = errors.New("the daemon does not say that the log is final")
		}
		return err
	})
}

func (l *logStream) bounded(ctx context.Context, f func(context.Context) error) error {
	ctx, done := context.WithTimeout(ctx, ackTimeout)
	defer done()
	return f(ctx)
}

// more waits for new output, or for a partial chunk to become due. It always returns soon, because
// another log may need the stream.
func (l *logStream) more(ctx context.Context) error {
	wait := wire.LogFlushInterval
	if !l.first.IsZero() {
		wait = max(0, wait-time.Since(l.first))
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-l.spool.Grew:
	case <-t.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}
