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
	// longWait is the shortest wait that can count against the process. A request whose client disconnects sooner is ignored.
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
	othersAnswered bool          // the process has answered another request meanwhile
}

type waitVerdict int

const (
	waitShort    waitVerdict = iota
	waitIntended             // a long poll or a stream
	waitSuspect              // undecided until more time has passed
	waitHangs
)

func (w wait) verdict() waitVerdict {
	expectsQuickAnswer := w.pace == paceQuick || w.page
	switch {
	case w.lasted < longWait, w.lasted < hangAfter && !w.abandoned:
		return waitShort
	// It is too early to count this page as hung, but it is no long poll either: an overloaded service is slow first, and hangs later.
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

// announcesWait recognises server-sent events, the preference "wait" of RFC 7240, and gRPC calls without a deadline.
func announcesWait(req *http.Request) bool {
	h := req.Header
	endlessCall := strings.HasPrefix(h.Get("Content-Type"), "application/grpc") && h.Get("Grpc-Timeout") == ""
	return endlessCall || strings.Contains(h.Get("Accept"), "text/event-stream") || strings.Contains(h.Get("Prefer"), "wait=")
}
