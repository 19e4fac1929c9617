// This file distinguishes a hung request from a long poll. In both cases the response header has not arrived, so it judges by
// how the endpoint and the service process handle other requests. A hung request is counted as an error, but is never aborted.

package upstream

import (
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

const (
	// longWait is how long a request must have waited before it can count as a failure of the service. A
	// request whose client disconnects sooner is ignored.
	longWait = 5 * time.Second
	// hangAfter is how long an open request to a quick endpoint may wait before it counts as hung.
	hangAfter = 10 * time.Second
	// slowestPage is how long a browser may wait for a page that is known to be slow, before the request counts as hung.
	slowestPage = 30 * time.Second
)

// wait describes a request that is still waiting for its response.
type wait struct {
	lasted         time.Duration // the time since the process received the whole request
	abandoned      bool          // the client has given up
	pace           pace          // the usual speed of the request's endpoint
	page           bool          // the request is a browser page load, so it is not a long poll
	stream         bool          // whether the client asked for a streaming or long-running response
	othersAnswered bool          // the process answered another request while this one was waiting
}

type waitVerdict int

const (
	waitShort    waitVerdict = iota
	waitIntended             // the wait is expected, as for a long poll or a stream
	waitSuspect              // the request may be hanging, but it is too early to tell
	waitHangs
)

func (w wait) verdict() waitVerdict {
	expectsQuickAnswer := w.pace == paceQuick || w.page
	switch {
	case w.lasted < longWait, w.lasted < hangAfter && !w.abandoned:
		return waitShort
	// A slow page request does not count as hung until slowestPage has passed. It must not count as a long
	// poll either, because slowness may be the first sign of an overloaded service.
	case w.pace == paceSlow && w.page && w.lasted < slowestPage:
		return waitShort
	case w.pace == paceSlow && !w.page:
		return waitIntended
	case expectsQuickAnswer:
		return waitHangs
	case w.stream, w.othersAnswered:
		return waitIntended
	case w.abandoned, w.lasted >= routes.LongestPoll:
		return waitHangs
	}
	return waitSuspect
}

func opensPage(req *http.Request) bool {
	return req.Method == http.MethodGet && strings.HasPrefix(req.Header.Get("Accept"), "text/html,application/xhtml+xml")
}

// announcesWait reports whether a request is expected to stay open for a long time. That is true for
// server-sent events, for "Prefer: wait" (RFC 7240), and for gRPC calls without a deadline.
func announcesWait(req *http.Request) bool {
	h := req.Header
	endlessCall := strings.HasPrefix(h.Get("Content-Type"), "application/grpc") && h.Get("Grpc-Timeout") == ""
	return endlessCall || strings.Contains(h.Get("Accept"), "text/event-stream") || strings.Contains(h.Get("Prefer"), "wait=")
}
