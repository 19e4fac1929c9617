// This file handles the streams that a peer opens. It reads the first frame, checks the family and the admission
// policy, and runs the handler.

package transport

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Handler answers a call. The body is CBOR, and resp is encoded as CBOR. If the error has a WireFields method, the
// caller receives those fields. The context is cancelled when the caller gives up. A panic is logged, and the caller
// gets an error whose outcome is unknown.
type Handler func(ctx context.Context, from Peer, body []byte) (resp any, err error)

// StreamHandler owns an incoming stream until it returns. The context is cancelled when the stream's sending direction
// or the connection is closed.
type StreamHandler func(ctx context.Context, from Peer, s *Stream)

type route struct {
	fam    Family
	method string
}

// served holds a registered handler and the size limit of its request body, in bytes.
type served struct {
	handle Handler
	max    int
}

// routes holds the registered handlers.
type routes struct {
	mu      sync.RWMutex
	calls   map[route]served
	streams map[Family]StreamHandler
}

func (r *routes) init() {
	r.calls, r.streams = map[route]served{}, map[Family]StreamHandler{}
}

// Handle registers the handler for a method of a family, replacing any earlier one. A nil handler removes it.
func (e *Endpoint) Handle(fam Family, method string, h Handler) {
	e.HandleUpTo(fam, method, fam.MaxFrame(), h)
}

// HandleUpTo is like Handle, but refuses a call whose body exceeds maxBody bytes before reading it. Use it for every
// method that non-members may call.
func (e *Endpoint) HandleUpTo(fam Family, method string, maxBody int, h Handler) {
	e.routes.mu.Lock()
	defer e.routes.mu.Unlock()
	if h == nil {
		delete(e.routes.calls, route{fam, method})
		return
	}
	e.routes.calls[route{fam, method}] = served{h, min(maxBody, fam.MaxFrame())}
}

// HandleStream registers the handler for the streams of a family, replacing any earlier one. A nil handler removes it.
func (e *Endpoint) HandleStream(fam Family, h StreamHandler) {
	e.routes.mu.Lock()
	defer e.routes.mu.Unlock()
	if h == nil {
		delete(e.routes.streams, fam)
		return
	}
	e.routes.streams[fam] = h
}

func (r *routes) call(fam Family, method string) served {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.calls[route{fam, method}]
}

func (r *routes) stream(fam Family) StreamHandler {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.streams[fam]
}

// opening is the first frame of each call or stream, except for the stream of the connection's hello handshake.
type opening struct {
	Call    bool          `cbor:"1,keyasint"` // true for a call, which is one request and one reply; false for a stream
	Method  string        `cbor:"2,keyasint,omitempty"`
	Timeout time.Duration `cbor:"3,keyasint,omitempty"` // how long the caller will wait
	Keep    bool          `cbor:"4,keyasint,omitempty"` // whether the caller may reuse the stream for another call
}

// maxOpening is the maximum size of the first frame, in bytes.
const maxOpening = 512

// These are the values of the first byte of a reply.
const (
	statusOK      = 0
	statusError   = 1    // a WireError follows
	statusRefused = 2    // the call was refused, and the reason follows the status byte
	statusAgain   = 0x80 // a flag: another call may follow on this stream
)

// refusal is the reason why a stream or call was not passed to its handler.
type refusal struct {
	Code    Code   `cbor:"1,keyasint"`
	Message string `cbor:"2,keyasint"`
}

// serveStream handles one incoming stream until it is closed.
func (e *Endpoint) serveStream(c *conn, qs *quic.Stream) {
	// A stream that is opened but never used must not hold resources for long.
	ctx, cancel := context.WithTimeout(qs.Context(), e.limits.Handshake)
	s, open, err := e.open(ctx, c, qs)
	cancel()
	if err != nil {
		e.refuseStream(s, err)
		return
	}
	defer s.Close()
	if open.Call {
		e.serveCalls(s, open)
		return
	}
	if !e.admit(s, "") {
		return
	}
	h := e.routes.stream(s.fam)
	if h == nil {
		e.refuse(s, CodeNoHandler.Because("no handler for streams of %s traffic", s.fam))
		return
	}
	if err := s.WriteFrame(qs.Context(), []byte{statusOK}); err != nil {
		return
	}
	// Do not recover from a panic in a Raft handler. Raft panics if it cannot store a term or a vote, and the node must not continue then.
	if s.fam == FamilyRaft {
		h(qs.Context(), c.peer, s)
	} else if e.protect(s, "", func() { h(qs.Context(), c.peer, s) }) != nil {
		s.cancel(CodeNetwork)
	}
}

// protect runs a handler. It logs a panic with its stack and returns it as an error, so that the panic aborts only one
// call or stream.
func (e *Endpoint) protect(s *Stream, method string, handler func()) error {
	err := tasks.Protect(func() error { handler(); return nil })
	if p, panicked := err.(*tasks.Panic); panicked {
		e.log.Error("handler panicked", "peer", s.c.peer.Subject, "family", s.fam, "method", method, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}

// open reads a stream's first frame. It checks the frame's version, and that this kind of peer may send this kind of traffic (the message family).
func (e *Endpoint) open(ctx context.Context, c *conn, qs *quic.Stream) (*Stream, opening, *Error) {
	s := newStream(c, qs, familyHello)
	var o opening
	err := s.bounded(ctx, qs.SetReadDeadline, func() error {
		fam, n, err := readHeader(qs)
		if err != nil {
			return err
		}
		s.fam = fam
		if !fam.open(e.cfg.Identity.Subject().Kind, c.peer.Subject.Kind) {
			return CodeWrongFamily.Because("a peer of kind %s may not send %s messages on this connection", c.peer.Subject.Kind, fam)
		}
		if n > maxOpening {
			return CodeTooLarge.Because("the stream's first frame has %d bytes; the limit is %d", n, maxOpening)
		}
		b, err := readPayload(qs, n)
		if err != nil {
			return err
		}
		return e.codec.decode(b, &o)
	})
	if err != nil {
		return s, o, asError(err)
	}
	return s, o, nil
}

// refuseStream aborts a stream whose first frame is invalid. If the peer has sent a kind of traffic that it may never send, its whole connection is closed.
func (e *Endpoint) refuseStream(s *Stream, err *Error) {
	switch err.Code {
	case CodeWrongFamily:
		s.Reject(err)
	case CodeUnknownFamily, CodeVersion, CodeTooLarge, CodeMalformed:
		e.rejected(s.c.peer.Remote, s.c.peer.Subject, err)
	}
	s.cancel(err.Code)
}

// admit applies the admission policy, and reports whether the request may proceed. It sends a refusal to the peer.
func (e *Endpoint) admit(s *Stream, method string) bool {
	if e.cfg.Admit == nil {
		return true
	}
	err := e.cfg.Admit(s.c.peer, s.fam, method)
	if err == nil {
		return true
	}
	var refused *Error
	if !errors.As(err, &refused) {
		refused = &Error{Code: CodeRefused, Message: err.Error()}
	}
	if refused.Code.closes() {
		s.Reject(refused)
		return false
	}
	e.rejected(s.c.peer.Remote, s.c.peer.Subject, refused)
	e.refuse(s, refused)
	return false
}

func (e *Endpoint) refuse(s *Stream, err *Error) {
	b, encErr := e.codec.encode(refusal{Code: err.Code, Message: clip(err.Message)})
	if encErr != nil {
		s.cancel(err.Code)
		return
	}
	e.answer(s, statusRefused, b)
}

// answer writes the reply to a call, or the refusal of a stream, and reports whether the write succeeded.
func (e *Endpoint) answer(s *Stream, status byte, body []byte) bool {
	ctx, cancel := context.WithTimeout(s.Context(), DefaultCallTimeout)
	defer cancel()
	if err := s.WriteFrame(ctx, append([]byte{status}, body...)); err != nil {
		s.cancel(codeOf(err))
		return false
	}
	return true
}

// serveCalls answers a call, and any further calls for which the caller reuses the stream.
func (e *Endpoint) serveCalls(s *Stream, open opening) {
	for e.serveCall(s, open) {
		var err error
		if open, err = e.nextCall(s); err != nil {
			if !errors.Is(err, io.EOF) {
				e.refuseStream(s, asError(err))
			}
			return
		}
	}
}

// nextCall waits for the client to reuse the stream for another call. There is no idle timeout, because closing the
// stream here could race with a new call. Idle streams cannot pile up, since each client may open only a limited number.
func (e *Endpoint) nextCall(s *Stream) (opening, error) {
	var open opening
	b, err := s.readUpTo(s.Context(), maxOpening)
	if err != nil {
		return open, err
	}
	if err := e.codec.decode(b, &open); err != nil {
		return open, err
	}
	if !open.Call {
		return open, CodeMalformed.Because("an RPC stream received a frame that is not a call")
	}
	return open, nil
}

// serveCall reads a request, runs its handler and sends the reply. It reports whether another call may follow.
func (e *Endpoint) serveCall(s *Stream, open opening) (again bool) {
	wait := open.Timeout
	if wait <= 0 || wait > MaxCallTimeout {
		wait = MaxCallTimeout
	}
	ctx, cancel := context.WithTimeout(s.Context(), wait)
	defer cancel()
	if !e.admit(s, open.Method) {
		return false
	}
	h := e.routes.call(s.fam, open.Method)
	if h.handle == nil {
		e.refuse(s, CodeNoHandler.Because("no handler for method %q in %s traffic", open.Method, s.fam))
		return false
	}
	body, err := s.readUpTo(ctx, h.max)
	if err != nil {
		if !errors.Is(err, io.EOF) {
			e.refuseStream(s, asError(err))
		}
		return false
	}
	status, out := byte(statusOK), []byte(nil)
	if panicked := e.protect(s, open.Method, func() {
		var resp any
		if resp, err = h.handle(ctx, s.c.peer, body); err == nil {
			out, err = e.encodeAnswer(s.fam, resp)
		}
	}); panicked != nil {
		err = panicked // Return the handler's panic as an error, which tells the caller that the outcome is unknown.
	}
	if err != nil {
		status = statusError
		if out, err = e.codec.encode(wireError(err)); err != nil {
			s.cancel(CodeMalformed)
			return false
		}
	}
	if open.Keep {
		status |= statusAgain
	}
	return e.answer(s, status, out) && open.Keep
}

// encodeAnswer encodes a handler's reply. If the reply cannot be sent, the error has an unknown outcome, because the
// handler has already run.
func (e *Endpoint) encodeAnswer(fam Family, resp any) ([]byte, error) {
	b, err := e.codec.encode(resp)
	if err == nil && len(b)+1 > fam.MaxFrame() {
		err = CodeTooLarge.Because("a reply of %d bytes is too large for %s traffic; the limit is %d", len(b), fam, fam.MaxFrame())
	}
	if err != nil {
		return nil, withUnknownOutcome(err)
	}
	return b, nil
}
