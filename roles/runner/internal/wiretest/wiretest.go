// Package wiretest has links and streams in memory. Unlike runnertest it does not import the agent, so the tests of the
// agent's parts can use it.
package wiretest

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// Daemon simulates the daemon's side of one transfer. The stream is closed when it returns.
type Daemon func(ctx context.Context, request wire.Transfer, s wire.TransferStream)

// Await returns an in-memory connection to the fake daemon. Each transfer on that connection calls d with ctx.
func (d Daemon) Await(ctx context.Context) (wire.Uplink, error) {
	agent, _ := Pipe(func(f wire.Frames) {
		go func() {
			defer f.Close()
			if m, err := wire.NewLink(f).Receive(ctx); err == nil {
				d(ctx, *m.Transfer, wire.NewTransferStream(f))
			}
		}()
	})
	return agent, nil
}

// Pipe returns the two ends of a link; the first one is the agent's. Closing one
// ends both. Every transfer stream that the agent opens is given to serve; nil refuses them.
func Pipe(serve func(wire.Frames)) (agent wire.Uplink, daemon wire.Link) {
	a, b := FramePipe()
	return Uplink{Link: wire.NewLink(a), OpenStream: func() (wire.Frames, error) {
		if serve == nil {
			return nil, errClosed
		}
		near, far := FramePipe()
		serve(far)
		return near, nil
	}}, wire.NewLink(b)
}

// Uplink is a link whose transfer streams come from a function.
type Uplink struct {
	wire.Link
	OpenStream func() (wire.Frames, error)
}

// Open opens a transfer stream.
func (u Uplink) Open(context.Context) (wire.Frames, error) { return u.OpenStream() }

// FramePipe returns both ends of a stream.
func FramePipe() (a, b wire.Frames) {
	ab, ba := newDirection(), newDirection()
	return &end{out: ab, in: ba}, &end{out: ba, in: ab}
}

// direction is one direction of a pipe. Frames that were written before it was closed are still delivered.
type direction struct {
	frames chan []byte
	ended  chan struct{}
	once   sync.Once
}

func newDirection() *direction {
	return &direction{frames: make(chan []byte, 64), ended: make(chan struct{})}
}

func (w *direction) end() { w.once.Do(func() { close(w.ended) }) }

type end struct{ out, in *direction }

var errClosed = errors.New("the stream is closed")

// WriteFrame queues a copy of the frame.
func (e *end) WriteFrame(ctx context.Context, b []byte) error {
	select {
	case <-e.out.ended:
		return errClosed
	default:
	}
	select {
	case e.out.frames <- append([]byte(nil), b...):
		return nil
	case <-e.out.ended:
		return errClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ReadFrame returns the next frame, io.EOF after the last.
func (e *end) ReadFrame(ctx context.Context) ([]byte, error) {
	select {
	case b := <-e.in.frames:
		return b, nil
	default:
	}
	select {
	case b := <-e.in.frames:
		return b, nil
	case <-e.in.ended:
		select { // Check for a last frame, because the outer select picks at random if both channels are ready.
		case b := <-e.in.frames:
			return b, nil
		default:
			return nil, io.EOF
		}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Close ends both directions.
func (e *end) Close() {
	e.out.end()
	e.in.end()
}
