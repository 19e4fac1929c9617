// This file counts the requests of one process, and drains it.

package upstream

import (
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"sync"
	"sync/atomic"
	"time"
)

// backend is one process of a service.
type backend struct {
	address   string
	transport http.RoundTripper
	proxy     httputil.ReverseProxy // a template, which each attempt copies and fills in

	answered, failed atomic.Int64 // counted since the last TakeOutcomes
	// suspects tracks the requests that may be hanging (see waitSuspect). It is the net change in their number since the last TakeOutcomes.
	suspects atomic.Int64

	started     time.Time
	lastSuccess atomic.Int64 // nanoseconds from started until the last successful answer

	open     atomic.Int64 // the open requests, including WebSockets
	draining atomic.Bool
	idle     chan struct{}
}

func newBackend(address string, transport http.RoundTripper) *backend {
	b := &backend{address: address, transport: transport, started: time.Now(), idle: make(chan struct{}, 1)}
	b.proxy = httputil.ReverseProxy{
		Rewrite:    func(r *httputil.ProxyRequest) { rewrite(r, address) },
		BufferPool: buffers{},
		ErrorLog:   log.New(io.Discard, "", 0), // Discard the log, because its errors come from clients that disconnect.
	}
	return b
}

func (b *backend) leave() {
	if b.open.Add(-1) == 0 && b.draining.Load() {
		select {
		case b.idle <- struct{}{}:
		default:
		}
	}
}

// drain waits until the backend has no open request, and closes its idle connections. New requests must already go elsewhere.
func (b *backend) drain() {
	b.draining.Store(true)
	for b.open.Load() > 0 {
		<-b.idle
	}
	(&http.Client{Transport: b.transport}).CloseIdleConnections()
}

func (b *backend) count(failed bool) {
	if failed {
		b.failed.Add(1)
	} else {
		b.answered.Add(1)
	}
}

const bufferSize = 32 << 10

var bufferPool = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// buffers implements httputil.BufferPool, so that the reverse proxy need not allocate a copy buffer for each request.
type buffers struct{}

func (buffers) Get() []byte  { return bufferPool.Get().(*[bufferSize]byte)[:] }
func (buffers) Put(b []byte) { bufferPool.Put((*[bufferSize]byte)(b)) }
