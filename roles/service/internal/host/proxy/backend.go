// One process behind the proxy: forwarding to it, counting its errors, and draining it.

package proxy

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Backend is one process of a service.
type Backend struct {
	address   string
	hub       atomic.Pointer[Hub] // of the router that has had it
	transport http.RoundTripper
	proxy     httputil.ReverseProxy
	tally     atomic.Pointer[Tally]

	answered, failed atomic.Int64 // since the last Usage
	answers          atomic.Int64 // all answers so far that were not failures, including those of the proxy's process

	started     time.Time
	lastSuccess atomic.Int64 // nanoseconds from started until its last successful answer
	suspects    atomic.Int64 // open requests with the verdict waitSuspect
	newSuspects atomic.Int64 // the change of suspects since the last Usage

	open     atomic.Int64 // requests, WebSockets among them
	draining atomic.Bool
	idle     chan struct{}
}

// NewTransport returns a transport for one backend.
func NewTransport(protocol model.Protocol) *http.Transport {
	dialer, protocols := &net.Dialer{Timeout: 5 * time.Second}, new(http.Protocols)
	protocols.SetHTTP1(protocol != model.ProtocolH2C)
	protocols.SetUnencryptedHTTP2(protocol == model.ProtocolH2C)
	return &http.Transport{
		Protocols: protocols,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &serviceConn{Conn: conn, closed: make(chan struct{})}, nil
		},
		DisableCompression:  true,
		MaxIdleConnsPerHost: 1024,
		// Below the keep-alive of common servers (gunicorn: 2 s). A POST that is sent just as the server closes the
		// connection cannot be repeated.
		IdleConnTimeout:       1500 * time.Millisecond,
		ExpectContinueTimeout: time.Second,
	}
}

// transportFor returns a transport that obeys a route's settings.
func (r *Router) transportFor(route Route) http.RoundTripper {
	t := NewTransport(route.Protocol)
	t.ResponseHeaderTimeout = time.Duration(route.Settings.Timeout)
	keep := route.Settings.KeepAlive
	t.DisableKeepAlives = keep != nil && !*keep
	if route.Protocol == model.ProtocolH2C {
		return newH2CTransport(t)
	} else if keep != nil {
		return t
	}
	return newReusingTransport(t, func() {
		r.journal.note(route.Version, "the process closes its connections without saying so; from now on each request gets a new one")
	})
}

// NewBackend returns the backend of the process that listens at address.
func NewBackend(address string, transport http.RoundTripper) *Backend {
	b := &Backend{address: address, transport: transport, started: time.Now(), idle: make(chan struct{}, 1)}
	b.proxy = httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { rewrite(r, address) },
		BufferPool:   buffers{},
		ErrorLog:     log.New(io.Discard, "", 0), // clients that go away
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) { w.(*answer).fail(err) },
	}
	return b
}

// serve forwards a request that is counted in open. After an error nothing has been written to w.
func (b *Backend) serve(w *answer, req *http.Request) error {
	defer b.leave()
	w.err = nil
	proxy := b.proxy
	proxy.Transport = &attempt{backend: b, answer: w, request: req}
	proxy.ServeHTTP(w, req)
	return w.err
}

func (b *Backend) leave() {
	if b.open.Add(-1) == 0 && b.draining.Load() {
		select {
		case b.idle <- struct{}{}:
		default:
		}
	}
}

// Drain waits until the backend has no open request or ctx ends, and closes its idle connections. The router must
// already route elsewhere.
func (b *Backend) Drain(ctx context.Context) {
	b.draining.Store(true)
	if h := b.hub.Load(); h != nil && h.mirror != nil {
		for pause := (backoff.Pause{First: 2 * time.Millisecond, Limit: 200 * time.Millisecond}); ctx.Err() == nil && b.Busy(); {
			_ = pause.Sleep(ctx) // the loop's condition sees the end
		}
	}
	for b.open.Load() > 0 && ctx.Err() == nil {
		select {
		case <-b.idle:
		case <-ctx.Done():
		}
	}
	(&http.Client{Transport: b.transport}).CloseIdleConnections()
}

// addSuspects changes the number of open requests that may yet turn out to hang.
func (b *Backend) addSuspects(n int64) {
	b.suspects.Add(n)
	b.newSuspects.Add(n)
	b.hub.Load().markUsed()
}

func (b *Backend) count(failed bool) {
	count, errs := &b.answered, int64(0)
	if failed {
		count, errs = &b.failed, 1
	} else {
		b.answers.Add(1)
	}
	count.Add(1)
	if t := b.tally.Load(); t != nil {
		t.add(1, errs)
	}
}

// Tally counts a backend's requests, and those of them that got a 5xx, a server error of gRPC, or no answer.
type Tally struct {
	backend  *Backend
	failure  string // what the verdict calls a failed request's answer
	least    int64
	share    float64
	notify   func()
	requests atomic.Int64
	errors   atomic.Int64
	verdict  atomic.Pointer[string]
}

// Count starts a new tally. notify is called once, and must not block, when more than share (0 to 1) of at least
// least requests have failed.
func (b *Backend) Count(share float64, least int, notify func()) *Tally {
	t := &Tally{backend: b, failure: "no answer or a 5xx answer", least: int64(least), share: share, notify: notify}
	if own, ok := b.transport.(*http.Transport); ok && own.Protocols != nil && own.Protocols.UnencryptedHTTP2() {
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

// Undecided reports whether the share would be exceeded if the requests that may be long polls turned out to hang.
func (t *Tally) Undecided() bool {
	suspects := t.backend.suspects.Load()
	return t.tooMany(t.requests.Load()+suspects, t.errors.Load()+suspects)
}

// Exceeded says how the share was exceeded; "" if it never was.
func (t *Tally) Exceeded() string {
	if verdict := t.verdict.Load(); verdict != nil {
		return *verdict
	}
	return ""
}

const bufferSize = 32 << 10

var bufferPool = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// buffers saves httputil an allocation of bufferSize for each request.
type buffers struct{}

func (buffers) Get() []byte  { return bufferPool.Get().(*[bufferSize]byte)[:] }
func (buffers) Put(b []byte) { bufferPool.Put((*[bufferSize]byte)(b)) }
