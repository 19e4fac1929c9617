// This file distinguishes a hung request from a long poll. Both wait for the response's header, so the decision depends on how the
// endpoint and the process behave otherwise. A hung request is counted as an error, but is never aborted.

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
	page           bool          // a browser is opening a page, which is never a long poll
	stream         bool          // the client has announced that it expects to wait
	othersAnswered bool          // the process answered another request while this one was waiting
}

type waitVerdict int

const (
	waitShort    waitVerdict = iota
	waitIntended             // a long poll or a stream
	waitSuspect              // the request may be hanging, but it is too early to tell
	waitHangs
)

func (w wait) verdict() waitVerdict {
	expectsQuickAnswer := w.pace == paceQuick || w.page
	switch {
	case w.lasted < longWait, w.lasted < hangAfter && !w.abandoned:
		return waitShort
	// It is too early to count this page request as hung. Do not count it as a long poll either, because
	// an overloaded service is slow first and hangs later.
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
