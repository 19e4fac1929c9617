// Package farbucket is an HTTP proxy that makes an S3 server on loopback behave like a vendor's bucket: it delays
// requests, refuses conditional writes, limits the writes to one key, and counts what it is asked.
package farbucket

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"testing"
	"time"
)

// Behavior describes how a bucket differs from a server on loopback. The zero value passes every request on at once.
type Behavior struct {
	// Delay is added to every request.
	Delay time.Duration
	// NoConditions answers a PUT with If-None-Match or If-Match with 501, as Backblaze B2 is reported to do.
	NoConditions bool
	// WriteInterval is the least time between two PUTs of one key. Earlier ones get 429, as from Cloudflare R2.
	WriteInterval time.Duration
	// Refuses answers every request with 503.
	Refuses bool
}

// Counts summarizes the requests since the proxy started or was last reset.
type Counts struct {
	Requests int
	Writes   int // Writes counts the PUT, POST and DELETE requests.
	Refused  int // Refused counts the requests that the proxy itself answered with an error.
	// Sequential is the number of round trips that a client had to wait for. That is the length of the longest chain of non-overlapping requests.
	Sequential int
}

// Proxy forwards requests to an S3 server. It keeps the Host header, so signatures stay valid.
type Proxy struct {
	// Addr is the host:port on which the proxy listens.
	Addr    string
	forward *httputil.ReverseProxy

	mu       sync.Mutex
	behavior Behavior
	counts   *Counts              // Reset replaces it, so that requests in progress do not affect the new counts.
	written  map[string]time.Time // written holds the time of the last accepted PUT of each key.
}

// New starts a proxy on a free port of loopback for the S3 server at backend, a host:port that speaks plain HTTP.
// The proxy stops with the test.
func New(t testing.TB, backend string, b Behavior) *Proxy {
	return Serve(t, nil, backend, b)
}

// Serve is like New, but accepts connections from listener, which it closes when the test ends.
// The listener may belong to another network namespace; the backend is dialed from the test's own.
func Serve(t testing.TB, listener net.Listener, backend string, b Behavior) *Proxy {
	transport := &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}
	p := &Proxy{behavior: b, counts: &Counts{}, written: map[string]time.Time{}}
	p.forward = &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: backend})
			r.Out.Host = r.In.Host
			// MinIO may close a connection after it has refused a conditional write, which would fail the next request.
			r.Out.Close = isConditionalWrite(r.In)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	server := httptest.NewUnstartedServer(p)
	if listener != nil {
		_ = server.Listener.Close() // Close the test server's default listener, which has never been used.
		server.Listener = listener
	}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	p.Addr = server.Listener.Addr().String()
	return p
}

// Set replaces the behavior for all later requests.
func (p *Proxy) Set(b Behavior) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.behavior = b
}

// Counts returns the current counts.
func (p *Proxy) Counts() Counts {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *p.counts
}

// Reset sets the counts to zero.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts = &Counts{}
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	delay, refused, answered := p.admit(r)
	if !sleep(r.Context(), delay) {
		return
	}
	answered()
	if refused == nil {
		p.forward.ServeHTTP(w, r)
		return
	}
	_, _ = io.Copy(io.Discard, r.Body) // Read the whole body first, because a client that is still sending would not see the response.
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(refused.status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", refused.code, refused.message)
}

// refusal is an S3 error response.
type refusal struct {
	status        int
	code, message string
}

// admit counts a request and decides whether to refuse it. The caller must call the returned function before sending the response.
func (p *Proxy) admit(r *http.Request) (delay time.Duration, refused *refusal, answered func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	counts, position := p.counts, p.counts.Sequential+1
	counts.Requests++
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		counts.Writes++
	}
	if refused = p.refuse(r); refused != nil {
		counts.Refused++
	}
	return p.behavior.Delay, refused, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		counts.Sequential = max(counts.Sequential, position)
	}
}

// refuse returns the error response that p.behavior prescribes for r, or nil. The caller holds p.mu.
func (p *Proxy) refuse(r *http.Request) *refusal {
	if p.behavior.Refuses {
		return &refusal{http.StatusServiceUnavailable, "ServiceUnavailable", "The service is down"}
	}
	if p.behavior.NoConditions && isConditionalWrite(r) {
		return &refusal{http.StatusNotImplemented, "NotImplemented", "A header you provided implies functionality that is not implemented"}
	}
	if r.Method != http.MethodPut || p.behavior.WriteInterval == 0 {
		return nil
	}
	key := r.URL.RequestURI() // The query distinguishes the parts of a multipart upload.
	if time.Since(p.written[key]) < p.behavior.WriteInterval {
		return &refusal{http.StatusTooManyRequests, "TooManyRequests", "This key is written too often"}
	}
	p.written[key] = time.Now()
	return nil
}

func isConditionalWrite(r *http.Request) bool {
	return r.Method == http.MethodPut && (r.Header.Get("If-None-Match") != "" || r.Header.Get("If-Match") != "")
}

// sleep waits for d, and reports whether ctx is still alive.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
