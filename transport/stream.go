// This file defines Stream, which carries length-prefixed frames over one QUIC stream. All of its frames belong to one protocol family, such as Raft.

package transport

import (
	"context"
	"io"
	"time"

	"github.com/quic-go/quic-go"
)

// Stream is a two-way sequence of frames. One reader and one writer may use it at the same time. After any error other
// than io.EOF, it can only be closed.
type Stream struct {
	c   *conn
	qs  *quic.Stream
	fam Family

	// The callback "release" marks this stream as finished, so that its connection can close once it is idle. It is
	// set only on connections for file transfers. It is a pointer because a func field would make Stream incomparable.
	release *func()
}

func newStream(c *conn, qs *quic.Stream, fam Family) *Stream { return &Stream{c: c, qs: qs, fam: fam} }

// Peer returns the other end of the stream.
func (s *Stream) Peer() Peer { return s.c.peer }

// Context returns a context that is cancelled when this side can no longer send: after Close, when the peer stops
// reading, or when the connection is closed.
func (s *Stream) Context() context.Context { return s.qs.Context() }

// Received returns the number of packets that have arrived on the stream's connection, and its estimated round-trip
// time.
func (s *Stream) Received() (packets uint64, roundTrip time.Duration) {
	stats := s.c.qc.ConnectionStats()
	return stats.PacketsReceived, stats.SmoothedRTT
}

// Disconnect closes the stream's connection, with all of its streams.
func (s *Stream) Disconnect() { s.c.close(&Error{Code: CodeOK, Message: "no longer needed"}) }

// SetPriority sets the stream's urgency relative to the connection's other streams. Data with urgency 0 is sent first,
// and with 7 last. The default is 3.
func (s *Stream) SetPriority(urgency int8) { s.qs.SetPriority(urgency, true) }

// ReadFrame reads one frame of at most the family's MaxFrame bytes, and gives up when ctx is done. It returns io.EOF
// after the peer's last frame. Any other error is an *Error.
func (s *Stream) ReadFrame(ctx context.Context) ([]byte, error) {
	return s.readUpTo(ctx, s.fam.MaxFrame())
}

// readUpTo is like ReadFrame, with a different size limit in bytes.
func (s *Stream) readUpTo(ctx context.Context, most int) ([]byte, error) {
	var b []byte
	err := s.bounded(ctx, s.qs.SetReadDeadline, func() (err error) {
		b, err = readFrame(s.qs, s.fam, most)
		return err
	})
	return b, err
}

// WriteFrame writes one frame of at most the family's MaxFrame bytes, and gives up when ctx is done.
func (s *Stream) WriteFrame(ctx context.Context, payload []byte) error {
	b, err := appendFrame(make([]byte, 0, headerSize+len(payload)), s.fam, payload)
	if err != nil {
		return err
	}
	return s.write(ctx, b)
}

// WriteFrames writes several frames at once, so that small ones share packets. If one is too large, none is written.
func (s *Stream) WriteFrames(ctx context.Context, payloads [][]byte) (err error) {
	size := 0
	for _, p := range payloads {
		size += headerSize + len(p)
	}
	b := make([]byte, 0, size)
	for _, p := range payloads {
		if b, err = appendFrame(b, s.fam, p); err != nil {
			return err
		}
	}
	return s.write(ctx, b)
}

func (s *Stream) write(ctx context.Context, b []byte) error {
	return s.bounded(ctx, s.qs.SetWriteDeadline, func() error {
		_, err := s.qs.Write(b)
		return err
	})
}

// bounded runs a blocking operation on the stream under a context. It copies the context's deadline to the stream, and
// moves that deadline into the past if the context is cancelled.
func (s *Stream) bounded(ctx context.Context, setDeadline func(time.Time) error, op func() error) error {
	if err := ctx.Err(); err != nil {
		return classify(context.Cause(ctx))
	}
	deadline, _ := ctx.Deadline() // zero if there is none
	if err := setDeadline(deadline); err != nil {
		return classify(err)
	}
	if ctx.Done() != nil {
		expired := make(chan struct{})
		stop := context.AfterFunc(ctx, func() {
			_ = setDeadline(time.Unix(1, 0)) // The error is ignored, because setting a deadline cannot fail on an open stream.
			close(expired)
		})
		defer func() {
			if !stop() {
				<-expired // Wait for the cancellation callback. Otherwise it could set an expired deadline during the next operation.
			}
		}()
	}
	err := op()
	if err == io.EOF { //nolint:errorlint // only an unwrapped io.EOF means the end of the stream
		return err
	}
	return classify(err)
}

// CloseWrite closes the sending direction. The peer reads io.EOF after the frames that were written.
func (s *Stream) CloseWrite() error { return classify(s.qs.Close()) }

// Close closes both directions. Frames that were written are still delivered. If either direction were left open, the
// stream would count against the peer's limit forever.
func (s *Stream) Close() { s.end(CodeOK) }

func (s *Stream) end(code Code) {
	s.qs.CancelRead(quic.StreamErrorCode(code))
	_ = s.qs.Close() // The error is ignored: Close fails only if sending was already cancelled, which closes that direction too.
	if s.release != nil {
		(*s.release)()
	}
}

// cancel aborts both directions and drops undelivered data. The peer receives the code.
func (s *Stream) cancel(code Code) {
	s.qs.CancelRead(quic.StreamErrorCode(code))
	s.qs.CancelWrite(quic.StreamErrorCode(code))
}

// Reject closes the whole connection because the peer violated the protocol. Both sides report the reason.
func (s *Stream) Reject(err *Error) { s.c.e.reject(s.c.qc, s.c.peer.Subject, err) }
