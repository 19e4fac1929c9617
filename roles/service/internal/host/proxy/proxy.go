// Package proxy sends the requests of a service's public port to one of its processes, and switches between processes
// without losing a request.
//
// This file: routing.
package proxy

import (
	"errors"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// holdLimit is how long a request waits for a process that is being restarted or replaced.
const holdLimit = 2 * time.Second

// Router is the handler of a public port. One goroutine changes its route.
type Router struct {
	trust Trust
	hub   *Hub // nil for a router by itself
	route atomic.Pointer[route]
	files atomic.Pointer[Files] // nil in the keeper's own hub
	meter meter
}

type route struct {
	backend  *Backend
	hold     bool
	static   []Mount
	protocol model.Protocol
	replaced chan struct{}
}

// NewRouter returns a router that answers 503.
func NewRouter(trust Trust) *Router {
	r := &Router{trust: trust}
	r.route.Store(&route{replaced: make(chan struct{})})
	return r
}

// Route sends new requests to b. With nil they are answered with 503.
func (r *Router) Route(b *Backend) { r.Set(b, false, nil, "") }

// Hold makes new requests wait briefly for the next Route.
func (r *Router) Hold() { r.Set(nil, true, nil, "") }

// Set is Route or Hold. In the same step it replaces the folders whose files answer before any process is asked, and the
// protocol of new connections.
func (r *Router) Set(b *Backend, hold bool, static []Mount, protocol model.Protocol) {
	old := r.route.Load()
	if old.backend == b && old.hold == hold && old.protocol == protocol && slices.EqualFunc(old.static, static, sameMount) {
		return
	}
	if b != nil {
		b.hub.Store(r.hub)
	}
	r.route.Store(&route{backend: b, hold: hold, static: static, protocol: protocol, replaced: make(chan struct{})})
	close(old.replaced)
	r.hub.publish()
}

func (r *Router) ServeHTTP(raw http.ResponseWriter, req *http.Request) {
	r.trust.dropForged(req)
	w, req := beginExchange(raw, req, r)
	var limit <-chan time.Time
	for repeated := false; ; {
		now, status := r.route.Load(), http.StatusServiceUnavailable
		again := now.hold
		if files := r.files.Load(); files != nil && now.static != nil {
			if w.own = true; serveStatic(w, req, *files, now.static) {
				return
			}
			w.own = false
		}
		if now.static != nil && now.backend == nil && !now.hold {
			status = http.StatusNotFound // a site without a process
		}
		if b := now.backend; b != nil {
			// Count first and look again, or a drain could miss a request that has already chosen this backend.
			b.open.Add(1)
			if r.route.Load() != now {
				b.leave()
				continue
			}
			err := b.serve(w, req)
			if err == nil {
				return
			}
			status, again = http.StatusBadGateway, neverSent(err)
			if !again && !repeated && isSafe(req) {
				again, repeated = true, true // only once: this request may be what kills the process
			}
		}
		if again {
			if limit == nil {
				limit = time.After(holdLimit)
			}
			select {
			case <-now.replaced:
				continue
			case <-limit:
			case <-req.Context().Done():
			}
		}
		http.Error(w, http.StatusText(status), status)
		return
	}
}

func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// isSafe reports whether a request may reach the service twice.
func isSafe(req *http.Request) bool {
	return req.ContentLength == 0 && (req.Method == http.MethodGet || req.Method == http.MethodHead || req.Method == http.MethodOptions)
}
