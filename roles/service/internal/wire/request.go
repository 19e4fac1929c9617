// This file defines the requests that a daemon sends to a host, and their answers. Forgeyard 0.3.0 had only requests for
// logs, so all kinds share one encoding, under the key "logs".

package wire

import "github.com/forgeyard/forgeyard/roles/service/model"

// Request is a LogRequest, a SecretCheck or a StreamRequest.
type Request interface {
	// Encode returns the request for an environment in the form in which it is sent.
	Encode(environment string) EncodedRequest
}

// LogRequest asks for the last lines of an environment's output, at most MaxLogBytes of them.
type LogRequest struct {
	Lines int
	// After is a cursor, taken from the field Next of an earlier response. If it is set, only later lines are returned.
	After string
	// Query, if set, asks for one page of the matching lines. Lines then selects only the last N matches, or all of them if it is 0.
	Query *model.LogQuery
}

// Encode implements Request.
func (r LogRequest) Encode(environment string) EncodedRequest {
	return EncodedRequest{Environment: environment, Lines: r.Lines, After: r.After, Query: r.Query}
}

// SecretCheck asks a host which of the named secrets it cannot provide to the service. The answer has one line for each such secret.
type SecretCheck struct {
	Names []string // the names of the secrets; there is at least one
}

// Encode implements Request.
func (r SecretCheck) Encode(environment string) EncodedRequest {
	return EncodedRequest{Environment: environment, Secrets: r.Names}
}

// Encode implements Request.
func (r StreamRequest) Encode(environment string) EncodedRequest {
	return EncodedRequest{Environment: environment, Stream: &r}
}

// EncodedRequest is the wire format of a Request, which released versions of Forgeyard depend on: JSON for a host, and CBOR between daemons.
type EncodedRequest struct {
	Environment string          `json:"environment" cbor:"Environment"`
	Lines       int             `json:"lines" cbor:"Lines"`
	Secrets     []string        `json:"secrets,omitempty" cbor:"Secrets,omitempty"`
	After       string          `json:"after,omitempty" cbor:"After,omitempty"`
	Query       *model.LogQuery `json:"query,omitempty" cbor:"Query,omitempty"`
	Stream      *StreamRequest  `json:"stream,omitempty" cbor:"Stream,omitempty"`
}

// Decode returns the request that was encoded.
func (e EncodedRequest) Decode() Request {
	switch {
	case e.Stream != nil:
		return *e.Stream
	case len(e.Secrets) > 0:
		return SecretCheck{Names: e.Secrets}
	}
	return LogRequest{Lines: e.Lines, After: e.After, Query: e.Query}
}

// Question is a request with an ID, which the matching Answer repeats. The link uses ID 0 as a ping, which every keeper answers.
type Question struct {
	ID uint64 `json:"id"`
	EncodedRequest
}

// MaxLogBytes is the maximum length of the log text in one Answer.
const MaxLogBytes = 128 << 10

// Answer answers a Question. Secrets are masked in the text.
type Answer struct {
	ID     uint64        `json:"id"`
	Text   string        `json:"text"`
	Error  string        `json:"error,omitempty"`
	Next   string        `json:"next,omitempty"`
	Stream *StreamAnswer `json:"stream,omitempty"`
	// The following fields describe one page of a log search, like those of the same names in model.HostLog.
	Paged bool   `json:"paged,omitempty"`
	More  bool   `json:"more,omitempty"`
	Note  string `json:"note,omitempty"`
}
