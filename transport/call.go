// This file makes calls to a peer, and opens streams.

package transport

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Call sends a request to a node and waits for the reply. The request and the reply are encoded as CBOR; if resp is
// nil, the reply is ignored. If ctx has no deadline, DefaultCallTimeout applies.
//
// An error from the handler is returned as a *WireError. Any other error is an *Error, whose OutcomeUnknown reports
// whether the handler may have run.
func (e *Endpoint) Call(ctx context.Context, to fsm.NodeID, fam Family, method string, req, resp any) error {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	c, err := e.connTo(ctx, to)
	if err != nil {
		return err
	}
	return e.call(ctx, c, fam, method, req, resp)
}

// CallAddr is like Call, but addresses whichever node of this cluster listens at addr. Joining nodes and agents use it.
// The returned peer is zero if no connection was made.
func (e *Endpoint) CallAddr(ctx context.Context, addr string, fam Family, method string, req, resp any) (Peer, error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	c, err := e.connAddr(ctx, addr)
	if err != nil {
		return Peer{}, err
	}
	return c.peer, e.call(ctx, c, fam, method, req, resp)
}

// OpenStream opens a stream to a node, and returns once the node has admitted it. If the existing connection turns out
// to be dead, it retries once on a new one.
func (e *Endpoint) OpenStream(ctx context.Context, to fsm.NodeID, fam Family) (*Stream, error) {
	s, _, err := e.openStream(ctx, fam, func(ctx context.Context) (*conn, error) { return e.connTo(ctx, to) })
	return s, err
}

// OpenStreamAddr is like OpenStream, but addresses whichever node of this cluster listens at addr.
func (e *Endpoint) OpenStreamAddr(ctx context.Context, addr string, fam Family) (*Stream, Peer, error) {
	return e.openStream(ctx, fam, func(ctx context.Context) (*conn, error) { return e.connAddr(ctx, addr) })
}

func (e *Endpoint) openStream(ctx context.Context, fam Family, connect func(context.Context) (*conn, error)) (*Stream, Peer, error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	for try := 0; ; try++ {
		c, err := connect(ctx)
		if err != nil {
			return nil, Peer{}, err
		}
		s, err := e.openOn(ctx, c, fam)
		if err == nil {
			return s, c.peer, nil
		}
		// Only the opening frame was sent, so it is safe to retry on a new connection.
		if isConnectionError(err) { // A stream fails a moment before its connection is marked as dead, so wait for that.
			select {
			case <-c.qc.Context().Done():
			case <-ctx.Done():
			}
		}
		var remote *Error
		if try > 0 || c.alive() || errors.As(err, &remote) && remote.Final() {
			return nil, c.peer, err
		}
	}
}

func (e *Endpoint) openOn(ctx context.Context, c *conn, fam Family) (*Stream, error) {
	// Sending the timeout also enlarges the stream's first packet. A restarted peer answers a packet of this size with
	// a QUIC stateless reset, which reveals at once that the connection is dead. It would ignore a smaller packet.
	deadline, _ := ctx.Deadline()
	out, err := e.encodeOpening(c, fam, opening{Timeout: time.Until(deadline)})
	if err != nil {
		return nil, err
	}
	s, err := newOutgoing(ctx, c, fam)
	if err != nil {
		return nil, err
	}
	if err := s.write(ctx, out); err != nil {
		s.end(codeOf(err))
		return nil, c.reason(err)
	}
	if _, _, err := e.readAnswer(ctx, s); err != nil {
		s.end(CodeOK)
		return nil, c.reason(err)
	}
	return s, nil
}

// encodeOpening returns the first frame of a stream or call.
func (e *Endpoint) encodeOpening(c *conn, fam Family, o opening) ([]byte, error) {
	if !fam.open(e.cfg.Identity.Subject().Kind, c.peer.Subject.Kind) {
		return nil, CodeWrongFamily.Because("%s messages cannot be exchanged with a peer of kind %s", fam, c.peer.Subject.Kind)
	}
	b, err := e.codec.encode(o)
	if err != nil {
		return nil, &Error{Code: CodeMalformed, Err: err}
	}
	return appendFrame(nil, fam, b)
}

// newOutgoing opens a QUIC stream. The peer does not see it before the first write.
func newOutgoing(ctx context.Context, c *conn, fam Family) (*Stream, error) {
	qs, err := c.qc.OpenStreamSync(ctx)
	if err != nil {
		return nil, c.reason(classify(err))
	}
	s := newStream(c, qs, fam)
	if c.bulk != nil {
		release := c.bulk.hold()
		s.release = &release
	}
	return s, nil
}

func (e *Endpoint) call(ctx context.Context, c *conn, fam Family, method string, req, resp any) error {
	body, err := e.codec.encode(req)
	if err != nil {
		return &Error{Code: CodeMalformed, Err: err}
	}
	deadline, _ := ctx.Deadline()
	out, err := e.encodeOpening(c, fam, opening{Call: true, Keep: true, Method: method, Timeout: time.Until(deadline)})
	if err != nil {
		return err
	}
	if out, err = appendFrame(out, fam, body); err != nil {
		return err
	}
	s := c.idleStreams.take(fam)
	if s == nil {
		if s, err = newOutgoing(ctx, c, fam); err != nil {
			return err
		}
	}
	b, again, err := e.exchange(ctx, s, out)
	if !again || !c.idleStreams.put(s) {
		s.Close() // Close the stream, or it would keep counting against the peer's limit of open streams.
	}
	if err != nil {
		return err
	}
	return e.codec.decode(b, resp)
}

// exchange sends a request and reads its reply. The result named "again" is true if the stream can carry another call.
func (e *Endpoint) exchange(ctx context.Context, s *Stream, request []byte) (answer []byte, again bool, err error) {
	// A peer that replies early, or refuses the call, stops reading before the whole request is written. Its reply is
	// then more informative than the write error.
	sendErr := s.write(ctx, request)
	answer, again, err = e.readAnswer(ctx, s)
	switch {
	case err == nil, outcomeKnown(err):
		return answer, again && sendErr == nil, err
	case sendErr != nil:
		err = sendErr
	}
	return nil, false, withUnknownOutcome(s.c.reason(err))
}

// readAnswer reads the reply to a call or to the opening of a stream. The result named "again" is true if the peer accepts another call on the stream.
func (e *Endpoint) readAnswer(ctx context.Context, s *Stream) (answer []byte, again bool, err error) {
	b, err := s.ReadFrame(ctx)
	if err == io.EOF || err == nil && len(b) == 0 { //nolint:errorlint // only an unwrapped io.EOF means the end of the stream
		return nil, false, CodeMalformed.Because("no answer")
	}
	if err != nil {
		return nil, false, err
	}
	again = b[0]&statusAgain != 0
	switch b[0] &^ statusAgain {
	case statusOK:
		return b[1:], again, nil
	case statusError:
		w := &WireError{}
		if err := e.codec.decode(b[1:], w); err != nil {
			return nil, false, err
		}
		return nil, again, w
	case statusRefused:
		var r refusal
		if err := e.codec.decode(b[1:], &r); err != nil {
			return nil, false, err
		}
		return nil, false, &Error{Code: r.Code, Message: r.Message, Remote: true}
	}
	return nil, false, CodeMalformed.Because("the peer's answer has the unknown status %d", b[0])
}

// outcomeKnown reports whether err shows for certain what happened to a call: either the remote
// handler replied, or the peer refused the call without running it.
func outcomeKnown(err error) bool {
	var w *WireError
	if errors.As(err, &w) {
		return true
	}
	var e *Error
	if !errors.As(err, &e) || !e.Remote {
		return false
	}
	switch e.Code {
	case CodeNotMember, CodeRefused, CodeStarting, CodeNoHandler, CodeUnknownFamily, CodeVersion, CodeTooLarge, CodeMalformed, CodeWrongFamily:
		return true
	}
	return false
}

// withUnknownOutcome sets OutcomeUnknown on an error that occurred after the request was sent.
func withUnknownOutcome(err error) error {
	var e *Error
	if !errors.As(err, &e) {
		return &Error{Code: CodeNetwork, OutcomeUnknown: true, Err: err}
	}
	marked := *e
	marked.OutcomeUnknown = true
	return &marked
}

// reason explains a stream's error. If the connection has closed, it returns the cause of that. Otherwise it returns err.
func (c *conn) reason(err error) error {
	if c.alive() {
		return err
	}
	return classify(context.Cause(c.qc.Context()))
}

func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, DefaultCallTimeout)
}
