// This file buffers the input and output of an `env exec` command. It tracks positions in both
// streams, so that a disconnected client can resume through any daemon.

package tasks

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	streamBuffer = 1 << 20 // the number of bytes buffered in each direction; a writer blocks beyond that
	streamWait   = time.Second
	// chunkCost is added to each chunk's size when it is counted against the buffer's limit. It covers the
	// overhead in memory and in JSON, which would otherwise let many tiny chunks exceed the limit.
	chunkCost = 64
	// callerPatience is how long a command's client may be silent before it is considered disconnected. It
	// is long enough to outlast a failover of the daemons.
	callerPatience = time.Minute
)

type stream struct {
	life     context.Context // cancelled when the environment's loop ends
	request  model.ExecRequest
	controls chan process.Control
	gone     *time.Timer

	mu      sync.Mutex
	changed chan struct{} // closed and replaced at each change
	heard   time.Time     // when the caller was last heard from
	chunks  []model.Chunk
	first   int64 // the sequence number of chunks[0]
	size    int   // the total size of chunks, including chunkCost for each
	// outputLimit is the amount of buffered output at which the command blocks. It is raised when the caller begins to use bulk transfers.
	outputLimit int
	ended       bool
	input       bytes.Buffer
	taken       int64 // the number of input bytes accepted so far
	closed      bool  // the caller has closed the input
	serial      int   // the sequence number of the last signal
}

// newStream returns the stream for a command's input and output. If the client disconnects with its input
// still open, or from a terminal session, the stream calls `stop`. Without that, the command would wait
// forever or treat partial input as complete. After any other disconnect, the command keeps running.
func newStream(life context.Context, request model.ExecRequest, stop func(error)) *stream {
	s := &stream{
		life: life, request: request, controls: make(chan process.Control, 16), changed: make(chan struct{}), heard: time.Now(), closed: !request.Input,
		outputLimit: streamBuffer,
	}
	s.gone = time.AfterFunc(callerPatience, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.closed || request.Terminal != nil {
			stop(errors.New("the command's caller disconnected"))
		}
	})
	return s
}

func (s *stream) attachment() *process.Attachment {
	return &process.Attachment{Input: s, Output: streamWriter{s, false}, Errors: streamWriter{s, true}, Terminal: s.request.Terminal, Controls: s.controls}
}

// end marks the end of the command's output.
func (s *stream) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.gone.Stop()
	s.notify()
}

// linger blocks until the client has stopped asking for the command's remaining output.
func (s *stream) linger() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.awaitCaller() {
	}
}

// stopWaiting is called when a command is cancelled. It shortens the wait for the client to fetch the
// remaining output, leaving a connected client just enough time for another read.
func (s *stream) stopWaiting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard = time.Now().Add(3*streamWait - callerPatience)
	s.notify()
}

func (s *stream) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// await unlocks s.mu, waits for the stream to change, and locks it again. It returns false if the deadline passes or ctx is cancelled first.
func (s *stream) await(ctx context.Context, until time.Time) bool {
	changed := s.changed
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-changed:
		return true
	case <-time.After(time.Until(until)):
	case <-ctx.Done():
	}
	return false
}

// awaitCaller waits for the stream's state to change. It returns false if the client has gone away,
// for example if it has been silent for the duration callerPatience.
func (s *stream) awaitCaller() bool { return s.await(s.life, s.heard.Add(callerPatience)) }

// Read returns the client's input, for use as the command's standard input. It blocks until there is some.
func (s *stream) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.input.Len() == 0 {
		if s.closed || s.ended {
			return 0, io.EOF
		}
		s.await(context.Background(), time.Now().Add(time.Hour))
	}
	defer s.notify()
	return s.input.Read(p)
}

type streamWriter struct {
	*stream
	stderr bool
}

// Write buffers the command's output. If the buffer is full, it waits for the client to read. If no
// client is reading, it drops the oldest output, so that the command can finish.
func (w streamWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for rest := p; len(rest) > 0; {
		for w.size > w.outputLimit {
			if !w.awaitCaller() && w.size > w.outputLimit {
				w.forget(w.first + 1)
			}
		}
		n := min(len(rest), model.MaxCommandData)
		w.chunks, w.size, rest = append(w.chunks, model.Chunk{Data: bytes.Clone(rest[:n]), Stderr: w.stderr}), w.size+n+chunkCost, rest[n:]
		w.notify()
	}
	return len(p), nil
}

// forget drops the output chunks whose sequence number is below the given one.
func (s *stream) forget(below int64) {
	for ; s.first < below && len(s.chunks) > 0; s.first++ {
		s.size, s.chunks = s.size-len(s.chunks[0].Data)-chunkCost, s.chunks[1:]
	}
}

// hear records that the caller has just been heard from.
func (s *stream) hear() {
	s.heard = time.Now()
	if !s.ended {
		s.gone.Reset(callerPatience)
	}
}

func (s *stream) answer(ctx context.Context, r wire.StreamRequest) *wire.StreamAnswer {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hear()
	until := time.Now().Add(streamWait)
	if r.Input != nil {
		return &wire.StreamAnswer{Taken: s.take(ctx, *r.Input, until)}
	}
	s.forget(r.After)
	s.notify()
	for len(s.chunks) == 0 && !s.ended && s.await(ctx, until) {
	}
	n, size := 0, 0
	for ; n < len(s.chunks) && (n == 0 || size+len(s.chunks[n].Data) <= model.MaxCommandData); n++ {
		size += len(s.chunks[n].Data) + chunkCost
	}
	return &wire.StreamAnswer{Chunks: s.chunks[:n:n], Next: s.first + int64(n), Dropped: s.first > r.After, End: s.ended && n == len(s.chunks)}
}

func (s *stream) take(ctx context.Context, in model.CommandInput, until time.Time) bool {
	control := process.Control{Window: in.Window}
	if in.Serial > s.serial {
		control.Signal = in.Signal
	}
	if control != (process.Control{}) && !s.ended {
		select {
		case s.controls <- control:
			s.serial = max(s.serial, in.Serial)
		default:
			return false
		}
	}
	if len(in.Data) == 0 && !in.Close {
		return true
	}
	for s.input.Len() > streamBuffer && !s.ended {
		if !s.await(ctx, until) {
			return false
		}
	}
	if in.Offset > s.taken {
		return false
	}
	if fresh := in.Data[min(int64(len(in.Data)), s.taken-in.Offset):]; !s.closed && !s.ended {
		s.input.Write(fresh)
		s.taken += int64(len(fresh))
	}
	s.closed = s.closed || in.Close
	s.notify()
	return true
}
