// This file defines a daemon's requests to a host, and the responses. Requests of every kind are encoded under the key
// "logs".

package wire

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Request is a LogRequest, a SecretCheck, an ImageLookup or a StreamRequest.
type Request interface {
	// Encode returns the request in its wire format, addressed to the given environment.
	Encode(environment string) EncodedRequest
}

// LogRequest asks for the last lines of an environment's output, at most MaxLogBytes of them.
type LogRequest struct {
	Lines int
	// After is a cursor, taken from the field Next of an earlier response. If it is set, only later lines are returned.
	After string
	// Query, if set, turns the request into a search that returns one page of matching lines. The Lines
	// field then limits the search to that many of the newest matches, where 0 means no limit.
	Query *model.LogQuery
	// Wait asks for no lines. The keeper answers with More once the log has any behind After, and else after LogWait.
	// A keeper or a daemon that does not know this field answers with a page at once.
	Wait bool
}

// LogWait is how long a keeper holds a LogRequest with Wait. A daemon relays a request for only a little longer.
const LogWait = 8 * time.Second

// Encode implements Request.
func (r LogRequest) Encode(environment string) EncodedRequest {
	return EncodedRequest{Environment: environment, Lines: r.Lines, After: r.After, Query: r.Query, Wait: r.Wait}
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

// ImageLookup asks a host to pull an image. A pull can take minutes, so the daemon repeats the request with the same ID while the answer has More set.
// The last answer has the digest in Text, or the pull's failure in Note.
type ImageLookup struct {
	ID    string `json:"id"`
	Image string `json:"image"`
}

// Encode implements Request.
func (r ImageLookup) Encode(environment string) EncodedRequest {
	return EncodedRequest{Environment: environment, Lookup: &r}
}

// EncodedRequest is the wire format of a Request, which released versions of Forgeyard depend on: JSON for a host, and CBOR between daemons.
type EncodedRequest struct {
	Environment string          `json:"environment" cbor:"Environment"`
	Lines       int             `json:"lines" cbor:"Lines"`
	Secrets     []string        `json:"secrets,omitempty" cbor:"Secrets,omitempty"`
	After       string          `json:"after,omitempty" cbor:"After,omitempty"`
	Query       *model.LogQuery `json:"query,omitempty" cbor:"Query,omitempty"`
	Wait        bool            `json:"wait,omitempty" cbor:"Wait,omitempty"`
	Stream      *StreamRequest  `json:"stream,omitempty" cbor:"Stream,omitempty"`
	Lookup      *ImageLookup    `json:"lookup,omitempty" cbor:"Lookup,omitempty"`
}

// Decode returns the request that was encoded.
func (e EncodedRequest) Decode() Request {
	switch {
	case e.Stream != nil:
		return *e.Stream
	case e.Lookup != nil:
		return *e.Lookup
	case len(e.Secrets) > 0:
		return SecretCheck{Names: e.Secrets}
	}
	return LogRequest{Lines: e.Lines, After: e.After, Query: e.Query, Wait: e.Wait}
}

// Question is a request to a keeper. The Answer carries the same ID. The host's link process uses ID 0 as a ping, which every keeper answers.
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
