// This file contains the lifecycle of a connection. It is authenticated, exchanges hellos, is registered and served,
// and is closed when its certificate expires.

package transport

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/quic-go/quic-go"
)

// conn is a connection whose peer has been authenticated.
type conn struct {
	e           *Endpoint
	qc          *quic.Conn
	peer        Peer
	dialled     string    // the address that was dialled; empty for an incoming connection
	notAfter    time.Time // when the peer's certificate expires
	idleStreams idleStreams
	// verified identifies the set of certificates and revocations that the peer was last verified against.
	// Once the connection is registered, only recheckLoop may access this field.
	verified pki.Revision

	bulk          *bulkUse    // nil unless this side dialled the connection for file transfers
	probeAnswered atomic.Bool // set when the peer has echoed a full-size probe packet; see checkPath
	loss          lossMeter
}

func (c *conn) alive() bool { return c.qc.Context().Err() == nil }

// close closes the connection, and sends the reason to the peer.
func (c *conn) close(err *Error) {
	_ = c.qc.CloseWithError(quic.ApplicationErrorCode(err.Code), clip(err.Message)) // CloseWithError always returns nil.
}

// accept accepts incoming connections until the endpoint is closed.
func (e *Endpoint) accept() {
	for {
		qc, err := e.ln.Accept(e.ctx)
		if err != nil {
			return
		}
		if !e.tasks.Go(func() { e.handleIncoming(qc) }) {
			return
		}
	}
}

// handleIncoming authenticates an incoming connection, answers its hello and serves it.
func (e *Endpoint) handleIncoming(qc *quic.Conn) {
	v := visitOf(qc)
	defer v.leave()
	c, err := e.answerHello(qc)
	if err != nil {
		v.leave()
		var subject pki.Subject
		if c != nil {
			subject = c.peer.Subject
		}
		e.reject(qc, subject, err)
		return
	}
	v.leave()
	e.run(c)
}

func (e *Endpoint) answerHello(qc *quic.Conn) (*conn, *Error) {
	ctx, cancel := context.WithTimeout(e.ctx, e.limits.Handshake)
	defer cancel()
	revision := e.cfg.Identity.Revision()
	peer, until, refused := e.authenticate(qc, pki.Expect{Purpose: pki.AsClient, Kind: e.acceptedKind(qc)})
	c := &conn{e: e, qc: qc, peer: peer, notAfter: until, verified: revision}
	if refused != nil {
		return c, refused
	}
	qs, err := qc.AcceptStream(ctx)
	if err != nil {
		return c, asError(err)
	}
	s := newStream(c, qs, familyHello)
	defer s.Close()
	b, err := s.ReadFrame(ctx)
	if err != nil {
		return c, asError(err)
	}
	var theirs greeting
	if err := e.codec.decode(b, &theirs); err != nil {
		return c, asError(err)
	}
	if r := theirs.Refused; r != nil {
		return c, &Error{Code: r.Code, Message: clip(r.Message), Remote: true}
	}
	own := e.cfg.Hello()
	c.peer.Hello = theirs.Hello
	if err := checkHello(own, c.peer.Hello, peer.Subject); err != nil {
		return c, err
	}
	if err := e.checkDuplicate(ctx, c); err != nil {
		return c, err
	}
	// Register the connection before replying, because the peer may use it immediately.
	if err := e.register(c); err != nil {
		return c, err
	}
	if err := e.write(ctx, s, own); err != nil {
		e.peers.remove(c)
		return c, asError(err)
	}
	return c, nil
}

// greet authenticates a connection that this side has dialled, and sends the first message (the hello). It registers the connection once the peer has
// replied.
func (e *Endpoint) greet(ctx context.Context, qc *quic.Conn, k dialKey) (*conn, *Error) {
	revision := e.cfg.Identity.Revision()
	peer, until, refused := e.authenticate(qc, pki.Expect{Purpose: pki.AsServer, Kind: pki.KindNode, ID: k.id})
	c := &conn{e: e, qc: qc, peer: peer, notAfter: until, dialled: k.addr, verified: revision}
	qs, err := qc.OpenStreamSync(ctx)
	if err != nil {
		return c, preferRefusal(refused, asError(err))
	}
	s := newStream(c, qs, familyHello)
	defer s.Close()
	own := e.cfg.Hello()
	say := greeting{Hello: own}
	if refused != nil {
		say = greeting{Refused: &refusal{Code: refused.Code, Message: refused.Message}}
	}
	if err := e.write(ctx, s, say); err != nil {
		return c, preferRefusal(refused, asError(e.closeReason(ctx, qc, err)))
	}
	if refused != nil {
		// Wait for the peer to close the connection, which it does once it has read our refusal. Any reply from it is
		// ignored.
		select {
		case <-qc.Context().Done():
		case <-ctx.Done():
		}
		return c, refused
	}
	b, err := s.ReadFrame(ctx)
	if err != nil {
		return c, asError(e.closeReason(ctx, qc, err))
	}
	if err := e.codec.decode(b, &c.peer.Hello); err != nil {
		return c, asError(err)
	}
	if err := checkHello(own, c.peer.Hello, peer.Subject); err != nil {
		return c, err
	}
	if k.bulk {
		c.bulk = newBulkUse(c)
	}
	if err := e.register(c); err != nil {
		return c, err
	}
	return c, nil
}

// closeReason waits for the reason with which the peer closes the connection. The stream's error carries no reason, and
// may arrive a moment earlier.
func (e *Endpoint) closeReason(ctx context.Context, qc *quic.Conn, err error) error {
	var own *Error
	if err != io.EOF && !(errors.As(err, &own) && own.Remote) { //nolint:errorlint // only an unwrapped io.EOF means the end of the stream
		return err
	}
	select {
	case <-qc.Context().Done():
		return context.Cause(qc.Context())
	case <-ctx.Done():
		return err
	}
}

func (e *Endpoint) write(ctx context.Context, s *Stream, v any) error {
	b, err := e.codec.encode(v)
	if err != nil {
		return err
	}
	return s.WriteFrame(ctx, b)
}

// preferRefusal returns refused if it is not nil, and err otherwise. The reason for refusing a peer
// matters more than a failure to tell the peer about it.
func preferRefusal(refused, err *Error) *Error {
	if refused != nil {
		return refused
	}
	return err
}

// register makes the connection available for calls, and closes the connections of the peer's earlier processes.
func (e *Endpoint) register(c *conn) *Error {
	dead, err := e.peers.add(c)
	if err != nil {
		return err
	}
	for _, d := range dead {
		d.close(&Error{Code: CodeShutdown, Message: "the peer restarted"})
	}
	return nil
}

// run serves a registered connection until it is closed.
func (e *Endpoint) run(c *conn) {
	defer e.peers.remove(c)
	// An open connection keeps the certificate from its handshake, so it must be closed when that certificate expires.
	expiry := time.NewTimer(c.notAfter.Sub(e.cfg.Now()))
	defer expiry.Stop()
	if !e.tasks.Go(func() { e.serve(c) }) {
		c.close(&Error{Code: CodeShutdown})
		return
	}
	if c.qc.ConnectionState().SupportsDatagrams.Remote {
		e.tasks.Go(c.receivePathProbes)
		if c.dialled != "" {
			e.tasks.Go(c.checkPath)
		}
	}
	// Apply backpressure only on sockets between agents and daemons. Backpressure pauses reading from the
	// socket, and Raft traffic must never be paused.
	if withAgents(e.cfg.Accept, e.cfg.Identity.Subject().Kind) {
		untrack := e.backlog.track(c.peer.Remote, c.distant(), func() uint64 { return c.qc.ConnectionStats().PacketsReceived })
		defer untrack()
	}
	e.log.Debug("connected", "peer", c.peer.Subject, "remote", c.peer.Remote, "incarnation", c.peer.Hello.Incarnation)
	select {
	case <-expiry.C:
		err := CodeExpired.Because("the certificate of %s expired at %s", c.peer.Subject.ID, c.notAfter.UTC().Format(time.RFC3339))
		e.reject(c.qc, c.peer.Subject, err)
	case <-e.ctx.Done():
		c.close(&Error{Code: CodeShutdown})
	case <-c.qc.Context().Done():
	}
	cause := classify(context.Cause(c.qc.Context()))
	e.log.Debug("disconnected", "peer", c.peer.Subject, "reason", cause)
	var err *Error
	if errors.As(cause, &err) && err.Remote && err.Final() {
		e.rejected(c.peer.Remote, c.peer.Subject, err)
	}
}

// serve handles the peer's streams until the connection is closed.
func (e *Endpoint) serve(c *conn) {
	for {
		qs, err := c.qc.AcceptStream(e.ctx)
		if err != nil {
			return
		}
		if !e.tasks.Go(func() { e.serveStream(c, qs) }) {
			return
		}
	}
}

func asError(err error) *Error {
	var out *Error
	if errors.As(classify(err), &out) {
		return out
	}
	return &Error{Code: CodeMalformed, Err: err} // The stream was closed where a frame was expected.
}
