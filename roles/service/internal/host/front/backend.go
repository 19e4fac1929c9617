// This file adds up the outcomes of one process's requests, and decides whether too many have failed.

package front

import (
	"fmt"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Backend is one process of a service. It is safe for concurrent use.
type Backend struct {
	address  string
	protocol model.Protocol
	answers  atomic.Int64
	suspects atomic.Int64 // the number of open requests that are suspected of hanging
	tally    atomic.Pointer[Tally]
}

// NewBackend returns the backend of the process that listens at address.
func NewBackend(address string, protocol model.Protocol) *Backend {
	return &Backend{address: address, protocol: protocol}
}

// Answers returns the number of requests that the backend has answered without a server error.
func (b *Backend) Answers() int64 { return b.answers.Load() }

func (b *Backend) add(o routes.Outcomes) {
	if t := b.tally.Load(); t != nil {
		t.add(o.Answered+o.Failed, o.Failed)
	}
	b.suspects.Add(o.Suspects)
	b.answers.Add(o.Answered)
}

// Tally counts a backend's requests, and those of them that got a 5xx, a server error of gRPC, or no answer.
type Tally struct {
	backend  *Backend
	failure  string // how the message from Exceeded describes a failed request
	least    int64
	share    float64
	notify   func()
	requests atomic.Int64
	errors   atomic.Int64
	verdict  atomic.Pointer[string]
}

// Count starts a new count of the backend's requests and failures. It calls notify once, as soon as the failure rate
// exceeds "share" (0 to 1). "least" is the minimum number of requests before that can happen. notify must not block.
func (b *Backend) Count(share float64, least int, notify func()) *Tally {
	t := &Tally{backend: b, failure: "no answer or a 5xx answer", least: int64(least), share: share, notify: notify}
	if b.protocol == model.ProtocolH2C {
		t.failure += " or a server error of gRPC"
	}
	b.tally.Store(t)
	return t
}

func (t *Tally) add(requests, errs int64) {
	requests, errs = t.requests.Add(requests), t.errors.Add(errs)
	if !t.tooMany(requests, errs) || t.verdict.Load() != nil {
		return
	}
	verdict := fmt.Sprintf("%d of %d requests got %s, and max_errors is %.4g%%", errs, requests, t.failure, 100*t.share)
	if t.verdict.CompareAndSwap(nil, &verdict) {
		t.notify()
	}
}

func (t *Tally) tooMany(requests, errs int64) bool {
	return requests >= t.least && float64(errs) > t.share*float64(requests)
}

// Undecided reports whether the error limit would be exceeded if all long-running open requests failed. Such
// a request may be hung or may be a normal long poll, so it is too early to tell whether the limit holds.
func (t *Tally) Undecided() bool {
	suspects := t.backend.suspects.Load()
	return t.tooMany(t.requests.Load()+suspects, t.errors.Load()+suspects)
}

// Exceeded describes how the error limit was exceeded, or returns "" if it never was.
func (t *Tally) Exceeded() string {
	if verdict := t.verdict.Load(); verdict != nil {
		return *verdict
	}
	return ""
}
