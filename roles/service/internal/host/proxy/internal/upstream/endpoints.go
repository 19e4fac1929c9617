// This file records how fast the endpoints of an environment usually answer. The history outlasts a rollout, so a
// new version is compared with the old one.

package upstream

import (
	"hash/maphash"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	// slowMemory is how long an HTTP endpoint is considered slow by nature after one slow response. The
	// period is short, because a temporary problem such as a stalled database also causes slow responses.
	slowMemory = 10 * time.Minute
	// outlierAfter is the number of consecutive quick responses after which a slow one is dismissed as an
	// outlier, without waiting for slowMemory. A busy endpoint always has a few slow responses.
	outlierAfter = 100
	// quickAfter is how long an endpoint must go without a slow response before it is classified as quick.
	quickAfter = 5 * time.Minute
	// mixedMemory is how long an endpoint cannot count as quick after one slow response. The period is
	// long, because a long-polling endpoint also responds quickly whenever it has data to deliver.
	mixedMemory  = 24 * time.Hour
	maxEndpoints = 4096
)

// pace classifies an endpoint's usual response time as unknown, quick or slow.
type pace int

const (
	paceUnknown pace = iota
	paceQuick
	paceSlow // the endpoint is slow by design, such as a long poll or a large report
)

// endpoint is a hash of a request's method, path and parameter names. The hash ignores the text of any
// path segment that contains a digit, since such a segment is usually an id.
type endpoint uint64

var endpointSeed = maphash.MakeSeed()

func endpointOf(req *http.Request) endpoint {
	var h maphash.Hash
	h.SetSeed(endpointSeed)
	add := func(separator byte, part string) {
		h.WriteByte(separator)
		if !strings.ContainsAny(part, "0123456789") {
			h.WriteString(part)
		} else {
			h.WriteByte('0')
		}
	}
	h.WriteString(req.Method)
	for segment := range strings.SplitSeq(req.URL.Path, "/") {
		add('/', segment)
	}
	for parameter := range strings.SplitSeq(req.URL.RawQuery, "&") {
		name, _, _ := strings.Cut(parameter, "=")
		add('&', name)
	}
	return endpoint(h.Sum64())
}

// endpoints records how fast each endpoint answers. It is safe for concurrent use, and its zero value is ready.
type endpoints struct {
	mu         sync.Mutex
	firstQuick sightings[time.Time]
	lastSlow   sightings[lateAnswer]
}

type lateAnswer struct {
	at         time.Time
	quickSince int // the number of quick responses since the last late one, up to outlierAfter
}

// sightings holds a record for each endpoint that has been seen, for at most maxEndpoints endpoints.
type sightings[T any] map[endpoint]T

func (s *sightings[T]) set(e endpoint, value T) {
	if *s == nil {
		*s = sightings[T]{}
	}
	if len(*s) >= maxEndpoints {
		for arbitrary := range *s {
			delete(*s, arbitrary)
			break
		}
	}
	(*s)[e] = value
}

func (h *endpoints) note(e endpoint, p pace, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p == paceSlow {
		h.lastSlow.set(e, lateAnswer{at: now})
		return
	}
	if late, known := h.lastSlow[e]; known && late.quickSince < outlierAfter {
		late.quickSince++
		h.lastSlow[e] = late
	}
	if _, known := h.firstQuick[e]; !known {
		h.firstQuick.set(e, now)
	}
}

// paceOf classifies an endpoint as quick, slow or unknown. The parameter started is when the current process began to serve.
func (h *endpoints) paceOf(e endpoint, started, now time.Time) pace {
	h.mu.Lock()
	defer h.mu.Unlock()
	first, wasQuick := h.firstQuick[e]
	late := h.lastSlow[e]
	switch sinceSlow := now.Sub(late.at); {
	case sinceSlow < slowMemory && late.quickSince < outlierAfter:
		return paceSlow
	case sinceSlow < mixedMemory, !wasQuick:
		return paceUnknown
	case first.Before(started), now.Sub(first) >= quickAfter:
		return paceQuick
	}
	return paceUnknown
}
