// Package proxy sends the requests of a service's public port to one of its processes, and switches between processes
// without losing a request.
//
// This file: routing.
package proxy

import (
	"net/http"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// holdLimit is how long a request waits for a process that is being restarted or replaced.
const holdLimit = 2 * time.Second

// Router is the handler of a public port. One goroutine changes its route.
type Router struct {
	trust   *atomic.Pointer[Trust] // shared with the hub
	hub     *Hub                   // nil for a router by itself
	route   atomic.Pointer[route]
	files   atomic.Pointer[Files] // nil in the keeper's own hub
	guard   atomic.Pointer[guard] // nil: the environment has no rules
	meter   meter
	journal journal

	endpoints endpoints
}

// Route is how requests are treated, apart from the process that gets them.
type Route struct {
	Hold       bool           `json:"hold,omitempty"`   // requests wait briefly for the next route
	Static     []Mount        `json:"static,omitempty"` // their files answer before any process is asked
	Protocol   model.Protocol `json:"protocol,omitempty"`
	Version    string         `json:"version,omitempty"` // "": nothing is served, and nothing is recorded
	Settings   model.Proxy    `json:"settings,omitzero"`
	RedirectTo string         `json:"redirect_to,omitempty"`
	HealthPath string         `json:"health_path,omitempty"` // its answers do not show that the process works
	// Unresponsive says that the process answers neither probes nor visitors.
	Unresponsive bool `json:"unresponsive,omitempty"`
}

type route struct {
	Route
	backend  *Backend
	replaced chan struct{}
}

// NewRouter returns a router that answers 503.
func NewRouter(trust Trust) *Router {
	r := &Router{trust: new(atomic.Pointer[Trust]), journal: journal{ready: make(chan struct{}, 1)}}
	r.trust.Store(&trust)
	r.route.Store(&route{replaced: make(chan struct{})})
	return r
}

// Route sends new requests to b. With nil they are answered with 503.
func (r *Router) Route(b *Backend) { r.Set(b, Route{}) }

// Set replaces the process and the route in one step. b may be nil.
func (r *Router) Set(b *Backend, next Route) {
	old := r.route.Load()
	if old.backend == b && reflect.DeepEqual(old.Route, next) {
		return
	}
	if b != nil {
		b.hub.Store(r.hub)
	}
	r.route.Store(&route{Route: next, backend: b, replaced: make(chan struct{})})
	close(old.replaced)
	r.hub.publish()
}

func (r *Router) ServeHTTP(raw http.ResponseWriter, req *http.Request) {
	r.trust.Load().dropForged(req)
	w, req := beginExchange(raw, req, r)
	if w.route.Version != "" && w.route.Settings.LogsRequests() {
		defer r.record(w, req, identify(req)) // also when the answer breaks off, which net/http does with a panic
	}
	if r.guard.Load() != nil && !r.admit(w, req) {
		return
	}
	if !w.route.Settings.Compress {
		r.forward(w, req)
		return
	}
	c := newCompressor(raw, req)
	defer c.release()
	w.ResponseWriter = c
	r.forward(w, req)
	if c.encoder != nil && w.written < w.length { // A file has shrunk or cannot be read, and the client has no length that would show it.
		panic(http.ErrAbortHandler)
	}
	c.finish()
}

// forward answers from a static file or from the process, and waits for a process that is being replaced.
func (r *Router) forward(w *answer, req *http.Request) {
	var limit <-chan time.Time
	for repeated := false; ; {
		now := r.route.Load()
		w.route = now
		if files := r.files.Load(); files != nil && now.Static != nil {
			w.own = true
			if serveStatic(w, req, *files, now.Route) {
				return
			}
			w.own = false
		}
		if now.Static != nil && now.backend == nil && !now.Hold { // a site without a process
			http.Error(w, http.StatusText(http.StatusNotFound), http.StatusNotFound)
			return
		}
		var err error
		again := now.Hold
		if now.Unresponsive && r.hub.leftBalancer() {
			// Only an answer can ask a client to reconnect, so a request that hangs would keep its client on this host.
			again = true
		} else if b := now.backend; b != nil {
			// Count first and look again, or a drain could miss a request that has already chosen this backend.
			b.open.Add(1)
			if r.route.Load() != now {
				b.leave()
				continue
			}
			if err = b.serve(w, req); err == nil {
				r.countFailedCall(w)
				return
			}
			if again = neverSent(err); !again && !repeated && isSafe(req) && !timedOut(err) {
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
		r.fail(w, req, err)
		return
	}
}

// isSafe reports whether a request may reach the service twice.
func isSafe(req *http.Request) bool {
	return req.ContentLength == 0 && (req.Method == http.MethodGet || req.Method == http.MethodHead || req.Method == http.MethodOptions)
}
