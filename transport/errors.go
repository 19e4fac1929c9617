// This file defines the errors of calls, streams and connections, and how a handler's error is sent to the caller.

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/quic-go/quic-go"
)

// Error is a failure or refusal in the transport.
type Error struct {
	Code    Code
	Message string
	Remote  bool // whether the peer caused the error, in which case Message is its text
	// OutcomeUnknown reports that the request may have reached the peer, and that the peer may have acted on it.
	OutcomeUnknown bool
	Err            error // the underlying local error
}

// Because returns an error with this code and a message. An admission policy or a handler returns it to refuse a
// request.
func (c Code) Because(format string, args ...any) *Error {
	return &Error{Code: c, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string {
	f := e.Code.fact()
	s := f.fy + ": " + f.text
	if e.Message != "" {
		s += ": " + e.Message
	}
	if e.Remote {
		s += " (reported by the peer)"
	}
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Unwrap returns the underlying local error.
func (e *Error) Unwrap() error { return e.Err }

// Is compares errors by their Code.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// Final reports whether a retry is pointless.
func (e *Error) Final() bool { return e.Code.fact().final }

// WireFields returns the fields of the equivalent coordination error.
func (e *Error) WireFields() (kind uint8, code, message, hint string, outcomeUnknown bool) {
	f := e.Code.fact()
	msg := f.text
	if e.Message != "" {
		msg += ": " + e.Message
	}
	return f.kind, f.fy, msg, f.hint, e.OutcomeUnknown
}

// WireError is a handler's error as the caller receives it.
type WireError struct {
	Kind           uint8  `cbor:"1,keyasint"` // a cluster.Kind
	Code           string `cbor:"2,keyasint"` // FY-AREA-NNN
	Message        string `cbor:"3,keyasint"`
	Hint           string `cbor:"4,keyasint,omitempty"`
	OutcomeUnknown bool   `cbor:"5,keyasint,omitempty"`
}

func (e *WireError) Error() string { return e.Code + ": " + e.Message }

// WireFields returns the error's fields, from which package cluster rebuilds its own error type.
func (e *WireError) WireFields() (kind uint8, code, message, hint string, outcomeUnknown bool) {
	return e.Kind, e.Code, e.Message, e.Hint, e.OutcomeUnknown
}

// wireFielder is implemented by errors, such as cluster.Error, that define how they are encoded for a peer.
type wireFielder interface {
	WireFields() (kind uint8, code, message, hint string, outcomeUnknown bool)
}

// maxWireText is the maximum length, in bytes, of each text in an error that is sent.
const maxWireText = 1024

// wireError converts a handler's error for sending. An error without a WireFields method becomes an internal error with
// an unknown outcome, because the handler may have acted before it failed.
func wireError(err error) *WireError {
	var f wireFielder
	if !errors.As(err, &f) {
		return &WireError{Kind: kindInternal, Code: "FY-NET-099", Message: clip(err.Error()), OutcomeUnknown: true}
	}
	w := &WireError{}
	w.Kind, w.Code, w.Message, w.Hint, w.OutcomeUnknown = f.WireFields()
	w.Code, w.Message, w.Hint = clip(w.Code), clip(w.Message), clip(w.Hint)
	return w
}

// clip prepares an error's text for sending to a peer, by truncating it and removing invalid UTF-8.
// Otherwise the peer's decoder would reject the whole error message.
func clip(s string) string {
	return strings.ToValidUTF8(s[:min(len(s), maxWireText)], "")
}

// classify converts an error from the network stack into an *Error. It returns nil and io.EOF unchanged.
func classify(err error) error {
	if err == nil || err == io.EOF { //nolint:errorlint // only an unwrapped io.EOF means the end of the stream
		return err
	}
	var (
		own    *Error
		cert   *pki.Error
		app    *quic.ApplicationError
		stream *quic.StreamError
		tr     *quic.TransportError
		idle   *quic.IdleTimeoutError
		hs     *quic.HandshakeTimeoutError
		reset  *quic.StatelessResetError
	)
	switch {
	case errors.As(err, &own):
		return err
	case errors.As(err, &cert):
		return &Error{Code: certCode(cert), Message: cert.Message, Err: cert.Err}
	case errors.As(err, &app):
		return &Error{Code: Code(app.ErrorCode), Message: app.ErrorMessage, Remote: app.Remote}
	case errors.As(err, &stream):
		return &Error{Code: Code(stream.ErrorCode), Remote: stream.Remote}
	case errors.As(err, &tr):
		if isAlert(tr, alertCertificateRequired) {
			return &Error{Code: CodeNoCertificate, Remote: tr.Remote, Err: err}
		}
		return &Error{Code: CodeNetwork, Remote: tr.Remote, Err: err}
	case errors.As(err, &idle), errors.As(err, &hs):
		return &Error{Code: CodeNetwork, Message: "the peer does not respond", Err: err}
	case errors.As(err, &reset):
		return &Error{Code: CodeNetwork, Message: "the peer restarted and no longer knows this connection", Err: err}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, os.ErrDeadlineExceeded):
		return &Error{Code: CodeTimeout, Err: err}
	case errors.Is(err, net.ErrClosed), errors.Is(err, quic.ErrTransportClosed):
		return &Error{Code: CodeShutdown, Err: err}
	}
	return &Error{Code: CodeNetwork, Err: err}
}

// isConnectionError reports whether a stream's error means that its whole connection has failed.
func isConnectionError(err error) bool {
	var (
		tr    *quic.TransportError
		idle  *quic.IdleTimeoutError
		reset *quic.StatelessResetError
	)
	return errors.As(err, &tr) || errors.As(err, &idle) || errors.As(err, &reset)
}

// cryptoErrorBase is the offset of TLS alerts among QUIC's transport error codes (RFC 9001, section 4.8).
const (
	cryptoErrorBase          = 0x100
	alertCertificateRequired = tls.AlertError(116)
)

func isAlert(e *quic.TransportError, a tls.AlertError) bool {
	return uint64(e.ErrorCode) == cryptoErrorBase+uint64(a)
}

// codeOf returns the code with which to close a stream after err.
func codeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return CodeNetwork
}
