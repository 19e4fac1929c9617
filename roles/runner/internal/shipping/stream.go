// This file sends a log over one stream, in acknowledged chunks.

package shipping

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	// logLinger is how long an idle stream stays open.
	logLinger = 5 * time.Second
	// logTurn is how long one log may use a transfer stream while other logs are waiting. It is long
	// enough to send the output that was pending at the start of the turn.
	logTurn = 2 * wire.LogFlushInterval
)

// shipped is the result of sending a job's log over one stream.
type shipped uint8

const (
	logStuck   shipped = iota // nothing was stored
	logMoved                  // part of the log was stored
	logYielded                // output is still pending, but the stream was closed to let another log be sent
	logStored                 // the whole log is stored and final
)

// send uploads the part of a job's spooled log that the daemon does not have yet. It may stop early
// without an error, if the stream is idle or other logs are waiting to be sent.
func send(ctx context.Context, stream transfer.Stream, s *spool.Spool, othersWait func() bool) (shipped, error) {
	if err := s.Resume(stream.Ready.Offset); err != nil {
		return logStuck, err
	}
	l := &logStream{TransferStream: stream.TransferStream, spool: s, sent: stream.Ready.Offset, acked: stream.Ready.Offset}
	opened := time.Now()
	l.active = opened
	if stream.Ready.Offset == 0 {
		l.first = s.Began
	}
	for {
		size, ended := s.State()
		over := othersWait() && time.Since(opened) >= logTurn
		var err error
		switch {
		case l.acked > size:
			return l.moved(), &wire.Refused{Reason: fmt.Sprintf("the daemon has stored %d bytes, which is more than the local log has", l.acked)}
		case !over && l.inFlight < wire.LogWindow && (size-l.sent >= wire.MaxData || ended && size > l.sent || l.sent < size && l.due()):
			err = l.chunk(ctx, min(size-l.sent, wire.MaxData))
		case l.inFlight > 0:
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

// logStream tracks the upload of a job's log over one network stream.
type logStream struct {
	wire.TransferStream
	spool       *spool.Spool
	buf         []byte
	sent, acked int64
	inFlight    int // chunks sent and not acknowledged
	stored      bool
	first       time.Time // when the oldest unsent output was noticed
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
	l.buf = slices.Grow(l.buf[:0], int(n)) // Grow the buffer only as needed, because most logs are far shorter than a chunk.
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
	l.inFlight++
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
			return errors.New("the daemon acknowledged data that was not sent")
		}
		l.acked = f.Ack.Offset
		l.inFlight--
		l.stored = true
		return nil
	})
}

// finish tells the daemon that the log is complete at the given size.
func (l *logStream) finish(ctx context.Context, size int64) error {
	return l.bounded(ctx, func(ctx context.Context) error {
		if err := l.Send(ctx, wire.Frame{End: &wire.End{Size: size}}); err != nil {
			return err
		}
		f, err := l.Receive(ctx)
		if err == nil && f.Done == nil {
			err = errors.New("the daemon did not confirm that the log is complete")
		}
		return err
	})
}

func (l *logStream) bounded(ctx context.Context, f func(context.Context) error) error {
	ctx, done := context.WithTimeout(ctx, transfer.StallTimeout)
	defer done()
	return f(ctx)
}

// more waits until the job writes more output, or until it is time to flush a partial chunk. It waits
// at most wire.LogFlushInterval, because another log may be waiting to be sent.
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
