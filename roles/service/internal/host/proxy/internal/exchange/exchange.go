// Package exchange holds the per-request state that the proxy's chain of HTTP handlers shares. Each handler receives
// an Exchange as its http.ResponseWriter. The Exchange also prevents net/http from altering the service's response.
package exchange

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// statusClientGone is logged for a client that did not wait for its answer, as in nginx.
const statusClientGone = 499

// Exchange is one request and its answer.
type Exchange struct {
	// ResponseWriter receives the answer. The compression stage wraps it.
	http.ResponseWriter
	Journal *journal.Journal
	Began   time.Time
	// Route is the route by which the request is served. It changes if the request is retried.
	Route *routes.Route
	Retry Retry
	// Local is set if the proxy produces the response itself, for example from a file.
	Local bool
	// Private is set if the request had to pass an access rule or a maintenance rule. Shared HTTP caches must then not store the response.
	Private bool
	// UnlistedBalancer is set if the request seems to come through a balancer whose headers the proxy does not believe.
	UnlistedBalancer bool

	upload  *upload // nil if the request has no body
	http1   bool
	http10  bool
	closing bool // closing remembers that the server has set "Connection: close", because httputil clears that header after a 1xx response.
	counted bool
	status  int
	written int64
	length  int64 // the Content-Length, or -1
}

// Retry is the state of a request that may be retried once the route changes, for example to a new process.
type Retry struct {
	// Wanted means that the request should be retried, because the route changed before any response was written.
	Wanted bool
	// Repeated is set once the request has been forwarded to a service process that did not answer it.
	Repeated bool
	// Limit fires when the request has waited too long. It is nil until the first wait.
	Limit <-chan time.Time
}

// Begin starts an Exchange for a request. Pass the returned Exchange, which is a ResponseWriter, and the returned request to the handler chain.
func Begin(w http.ResponseWriter, req *http.Request, route *routes.Route, j *journal.Journal) (*Exchange, *http.Request) {
	x := &Exchange{ResponseWriter: w, Journal: j, Began: time.Now(), Route: route, status: statusClientGone}
	x.http1, x.http10, x.closing = req.ProtoMajor == 1, !req.ProtoAtLeast(1, 1), w.Header()["Connection"] != nil
	if req.ContentLength != 0 {
		// Without full duplex, the server closes the request's body at the first byte of the response, and the transport then aborts the response.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/2 is always full duplex
		x.upload = &upload{body: req.Body}
		req = req.WithContext(req.Context())
		req.Body = x.upload
	}
	return x, req
}

// Unwrap returns the underlying ResponseWriter, so that httputil.ReverseProxy can flush it.
func (x *Exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// Hijack hands the connection to httputil for a protocol upgrade, such as a WebSocket.
func (x *Exchange) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	x.status = http.StatusSwitchingProtocols
	return http.NewResponseController(x.ResponseWriter).Hijack()
}

// Of returns w as an Exchange. It must be given the ResponseWriter that the proxy passes to its handlers.
func Of(w http.ResponseWriter) *Exchange { return w.(*Exchange) }

// Status returns the status of the answer.
func (x *Exchange) Status() int { return x.status }

// IsAnswered reports whether the header of the answer has been sent.
func (x *Exchange) IsAnswered() bool { return x.status != statusClientGone }

// Written returns the number of bytes of the body so far, before compression.
func (x *Exchange) Written() int64 { return x.written }

// Truncated reports whether the body is shorter than its Content-Length.
func (x *Exchange) Truncated() bool { return x.written < x.length }

// Note records a line for the environment's output.
func (x *Exchange) Note(text string) { x.Journal.Note(x.Route.Version, text) }

// Waited returns how long the service has had the complete request without responding, or 0 while the
// body is still being uploaded. The first argument is the time at which forwarding began.
func (x *Exchange) Waited(sent, now time.Time) time.Duration {
	switch u := x.upload; {
	case u == nil:
		return now.Sub(sent)
	case u.ended.Load():
		return now.Sub(u.endedAt)
	}
	return 0
}

// SkipCount keeps the request out of the environment's metrics.
func (x *Exchange) SkipCount() { x.counted = true }

// CountOnce adds the request to the environment's metrics. Later calls do nothing, so a request that
// was counted while it hung is not counted again when it finishes.
func (x *Exchange) CountOnce(status int) {
	if !x.counted {
		x.counted = true
		x.Journal.Count(status, time.Since(x.Began))
	}
}

// WriteHeader counts the answer, and sends its header.
func (x *Exchange) WriteHeader(status int) {
	if status < http.StatusOK && x.http10 { // An HTTP/1.0 client would mistake a 1xx response for the final one (RFC 9110, section 15.2).
		return
	}
	if h := x.Header(); status >= http.StatusOK {
		x.CountOnce(status)
		x.status, x.length = status, -1
		if status == http.StatusNoContent { // some frameworks send a Content-Length with a 204, which is an error in HTTP/2
			delete(h, "Content-Length")
		} else if length := h["Content-Length"]; len(length) == 1 {
			x.length, _ = strconv.ParseInt(length[0], 10, 64) // The error is ignored, because the transport has validated the header.
		}
		for _, guessed := range []string{"Content-Type", "Date"} {
			if _, sent := h[guessed]; !sent && !x.Local {
				h[guessed] = nil // a nil value stops net/http from adding the header
			}
		}
		if x.Private {
			keepFromSharedCaches(h)
		}
		// Close the connection if the upload is unfinished, so that its unread rest is not parsed as the next request.
		if x.closing || x.http1 && x.upload != nil && !x.upload.ended.Load() {
			h.Set("Connection", "close")
		}
	} else {
		delete(h, "Connection") // HTTP/2 forbids this header, and net/http removes it only from the final response
	}
	if status == http.StatusContinue && x.upload != nil {
		x.upload.invited.Do(func() { x.ResponseWriter.WriteHeader(status) })
		return
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write sends p and flushes it, because even a response with a Content-Length may be streamed slowly. It does not flush
// the write that completes the Content-Length. That data is sent when the handler returns, which saves an HTTP/2 frame.
func (x *Exchange) Write(p []byte) (int, error) {
	n, err := x.ResponseWriter.Write(p)
	if x.written += int64(n); err == nil && !x.Local && x.written != x.length {
		err = http.NewResponseController(x.ResponseWriter).Flush()
	}
	return n, err
}

// keepFromSharedCaches marks a response as private. Otherwise a CDN could pass it on to visitors whom the access rules refuse.
func keepFromSharedCaches(h http.Header) {
	directives := []string{"private"}
	for part := range strings.SplitSeq(strings.Join(h["Cache-Control"], ","), ",") {
		part = strings.TrimSpace(part)
		if name, _, _ := strings.Cut(strings.ToLower(part), "="); !slices.Contains([]string{"", "public", "private", "s-maxage"}, name) {
			directives = append(directives, part)
		}
	}
	h.Set("Cache-Control", strings.Join(directives, ", "))
	for _, name := range []string{"Cdn-Cache-Control", "Cloudflare-Cdn-Cache-Control", "Surrogate-Control"} {
		delete(h, name)
	}
}

// upload is the body of a request.
type upload struct {
	body    io.Reader
	ended   atomic.Bool
	endedAt time.Time // valid once ended is set
	// invited ensures that the client gets one 100 Continue. net/http sends its own when the body is first read,
	// which can happen before the service's is passed on.
	invited sync.Once
}

func (u *upload) Read(p []byte) (int, error) {
	// The HTTP transport reads once more after EOF. Do not pass that read on, because the server may already have closed the request body.
	if u.ended.Load() {
		return 0, io.EOF
	}
	u.invited.Do(func() {})
	n, err := u.body.Read(p)
	if err == io.EOF {
		u.endedAt = time.Now()
		u.ended.Store(true)
	}
	return n, err
}

// Close does nothing. The HTTP transport closes the request body even if it could not connect, and a retry on another process still needs the body.
func (*upload) Close() error { return nil }
