// Helpers for handlers: writing JSON, strictly decoding request bodies, and mapping errors to HTTP responses.

package access

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster"
)

// MaxBody is the maximum size in bytes of a request body, unless LimitBody sets another limit.
const MaxBody = 1 << 20

// Problem describes a refused or failed request. It appears in the response under the key "error".
type Problem struct {
	Code           string `json:"code"` // a stable error code, which `forgeyard explain CODE` describes
	Kind           string `json:"kind"` // one of the nine kinds of cluster.Error, or "Request"
	Message        string `json:"message"`
	Hint           string `json:"hint,omitempty"`
	Retryable      bool   `json:"retryable"`
	OutcomeUnknown bool   `json:"outcome_unknown"` // the request may have taken effect; check the state before retrying
	RequestID      string `json:"request_id,omitempty"`
}

// Document is the whole body of a refused or failed request.
type Document struct {
	Error Problem `json:"error"`
}

// Fault is an error in the request itself rather than in coordination, such as a bad body, an unknown name or a missing
// permission. Status is its HTTP status (4xx).
type Fault struct {
	Status  int
	Code    string
	Message string
	Hint    string
}

func (f *Fault) Error() string { return f.Code + ": " + f.Message }

// Is reports whether the target is a Fault with the same code.
func (f *Fault) Is(target error) bool {
	t, ok := target.(*Fault)
	return ok && t.Code == f.Code
}

// Because returns a copy of f with a specific message.
func (f *Fault) Because(format string, args ...any) *Fault {
	c := *f
	c.Message = fmt.Sprintf(format, args...)
	return &c
}

// Hinted returns a copy of f with a hint on what to do next.
func (f *Fault) Hinted(format string, args ...any) *Fault {
	c := *f
	c.Hint = fmt.Sprintf(format, args...)
	return &c
}

// These are the common API errors. ErrNoRun and ErrNoAgent are defined here so that all packages report them in the same way.
var (
	ErrBadRequest = &Fault{Status: http.StatusBadRequest, Code: "FY-API-001", Message: "the request is malformed"}
	ErrNotFound   = &Fault{
		Status: http.StatusNotFound, Code: "FY-API-002",
		Message: "the requested item does not exist", Hint: "list what exists; names, ids and unique prefixes are accepted",
	}
	ErrNoRun    = ErrNotFound.Hinted("list them with: forgeyard run list")
	ErrNoAgent  = ErrNotFound.Hinted("list them with: forgeyard agents list")
	ErrTooLarge = &Fault{Status: http.StatusRequestEntityTooLarge, Code: "FY-API-003", Message: "the body is too large"}
)

// RequestIDHeader carries the id under which the server logs a request.
const RequestIDHeader = "X-Request-Id"

// WriteJSON writes a JSON response. A v that cannot be encoded is a programming error, and results in status 500.
func WriteJSON(w http.ResponseWriter, status int, v any) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		WriteError(w, fmt.Errorf("encode the answer: %w", err))
		return
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(b.Bytes()) // A write fails only if the client has disconnected.
}

// WriteError writes the status and the error document for err. It exposes only the fields of typed errors, never their
// causes or the text of other errors.
func WriteError(w http.ResponseWriter, err error) {
	status, p := Explain(err)
	p.RequestID = w.Header().Get(RequestIDHeader)
	if status == http.StatusInternalServerError {
		reportCause(w, err)
	}
	if s := retryAfter(status, p); s > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(s))
	}
	WriteJSON(w, status, Document{Error: p})
}

// reportCause passes the cause of an internal error to the server for logging. The client does not see it.
func reportCause(w http.ResponseWriter, err error) {
	for {
		switch inner := w.(type) {
		case interface{ InternalError(error) }:
			inner.InternalError(err)
			return
		case interface{ Unwrap() http.ResponseWriter }:
			w = inner.Unwrap()
		default:
			return
		}
	}
}

// Advise returns an error's message followed by its hint, for a plan that lists what would be refused.
func Advise(err error) string {
	_, p := Explain(err)
	return strings.TrimSuffix(p.Message+"; "+p.Hint, "; ")
}

// Explain maps an error to its HTTP status and problem. It never redirects, and never reveals the leader's address.
func Explain(err error) (int, Problem) {
	var e *cluster.Error
	var f *Fault
	var long *http.MaxBytesError
	switch {
	case errors.As(err, &e):
		return statusOf(e), Problem{
			Code: e.Code, Kind: e.Kind.String(), Message: e.Message, Hint: e.Hint,
			Retryable: e.Kind.Retryable(), OutcomeUnknown: e.OutcomeUnknown,
		}
	case errors.As(err, &f):
		return f.Status, Problem{Code: f.Code, Kind: "Request", Message: f.Message, Hint: f.Hint}
	case errors.As(err, &long):
		return Explain(tooLarge(long))
	case errors.Is(err, context.DeadlineExceeded):
		return http.StatusGatewayTimeout, Problem{
			Code: "FY-API-005", Kind: cluster.TransportFailure.String(), Message: "the request did not finish in time",
			Hint: "read the current state before trying again", OutcomeUnknown: true,
		}
	}
	return http.StatusInternalServerError, Problem{
		Code: "FY-API-006", Kind: cluster.Internal.String(), Message: "internal error",
		Hint: "the daemon's log has the cause under this request's id", OutcomeUnknown: true,
	}
}

func statusOf(e *cluster.Error) int {
	switch e.Kind {
	case cluster.NotLeader, cluster.NoQuorum, cluster.StorageFailure:
		return http.StatusServiceUnavailable
	case cluster.Fenced, cluster.MembershipConflict:
		return http.StatusConflict
	case cluster.JoinRejected:
		return http.StatusForbidden
	case cluster.IncompatibleVersion:
		return http.StatusUnprocessableEntity
	case cluster.TransportFailure:
		if e.OutcomeUnknown {
			return http.StatusBadGateway
		}
		return http.StatusServiceUnavailable // PostgreSQL or the leader was unreachable, so the request had no effect.
	}
	return http.StatusInternalServerError
}

// retryAfter returns the Retry-After header's value in seconds, or 0 to omit the header. The usual value is one
// second, about the length of an election. It is higher after a loss of quorum, which takes longer to resolve.
func retryAfter(status int, p Problem) int {
	switch {
	case status != http.StatusServiceUnavailable:
		return 0
	case p.Kind == cluster.NoQuorum.String():
		return 5
	}
	return 1
}

// boundedBody marks a body that LimitBody has already limited.
type boundedBody struct{ io.ReadCloser }

// LimitBody limits a request's body to the given number of bytes, for all of its readers.
func LimitBody(w http.ResponseWriter, r *http.Request, most int64) {
	r.Body = boundedBody{http.MaxBytesReader(w, r.Body, most)}
}

func tooLarge(long *http.MaxBytesError) *Fault {
	return ErrTooLarge.Because("the body is larger than %d bytes", long.Limit)
}

// ReadJSON decodes the request's JSON body into v. It rejects unknown fields, trailing data, and a body above
// the limit set by LimitBody (MaxBody by default). It also rejects invalid Unicode, because the decoder would
// silently replace it with U+FFFD and could thus alter a submitted command. Its errors are *Fault.
func ReadJSON(w http.ResponseWriter, r *http.Request, v any) error {
	if _, bounded := r.Body.(boundedBody); !bounded {
		LimitBody(w, r, MaxBody)
	}
	body, err := io.ReadAll(r.Body)
	var long *http.MaxBytesError
	switch {
	case errors.As(err, &long):
		return tooLarge(long)
	case err != nil:
		return ErrBadRequest.Because("the body cannot be read: %v", err)
	case !utf8.Valid(body):
		return ErrBadRequest.Because("the body is not UTF-8")
	case loneSurrogate(body):
		return ErrBadRequest.Because("the body contains an unpaired UTF-16 surrogate")
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return ErrBadRequest.Because("the body is not the expected JSON document: %v", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return ErrBadRequest.Because("the body holds more than one JSON document")
	}
	if _, err := make(structFields).check(json.NewDecoder(bytes.NewReader(body)), ".", reflect.TypeOf(v)); err != nil {
		return ErrBadRequest.Because("the body is ambiguous: %v", err)
	}
	return nil
}

// loneSurrogate reports whether a JSON text escapes one half of a surrogate pair without the other.
func loneSurrogate(text []byte) bool {
	for {
		i := bytes.IndexByte(text, '\\')
		if i < 0 || i+1 == len(text) {
			return false
		}
		text = text[i:]
		first := escaped(text)
		switch {
		case first < 0:
			text = text[2:]
		case !utf16.IsSurrogate(first):
			text = text[6:]
		case utf16.DecodeRune(first, escaped(text[6:])) == utf8.RuneError:
			return true
		default:
			text = text[12:]
		}
	}
}

// escaped returns the value of the \uXXXX escape at the start of text, or -1 if there is none.
func escaped(text []byte) rune {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return -1
	}
	n, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	if err != nil {
		return -1
	}
	return rune(n)
}
