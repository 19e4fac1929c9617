// Package upstream forwards requests to an environment's process, and switches between processes without losing a request.
//
// This file chooses the process, and retries a request when the route changes.
package upstream

import (
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Host tells an Upstream about the load balancer in front of this host.
type Host interface {
	// ShedsClients reports whether HTTP responses must tell the client to close its connection.
	ShedsClients() bool
	// LeftBalancer reports whether this host is telling the load balancer to send visitors to other hosts.
	LeftBalancer() bool
}

// Config holds the dependencies of an Upstream.
type Config struct {
	Host    Host
	Journal *journal.Journal
	// ErrorPage answers with the service's own error page, and reports whether there is one.
	ErrorPage func(x *exchange.Exchange, status int) bool
	// Transport sends requests to the service's processes. The default uses TCP, and is configured from the route's settings.
	Transport http.RoundTripper
}

// Upstream is the last HTTP handler in an environment's chain, and forwards requests to the service.
// It is safe for concurrent use, but only one goroutine may call Set.
type Upstream struct {
	cfg       Config
	route     atomic.Pointer[route]
	endpoints endpoints

	mu       sync.Mutex
	draining map[*backend]bool // the backends that Set has replaced, until their last request has finished
}

type route struct {
	routes.Route
	backend  *backend
	replaced chan struct{}
}

// New returns an Upstream that answers 503 until Set gives it a process.
func New(cfg Config) *Upstream {
	u := &Upstream{cfg: cfg, draining: map[*backend]bool{}}
	u.route.Store(&route{replaced: make(chan struct{})})
	return u
}

// Route returns the current route. The caller must not change it.
func (u *Upstream) Route() *routes.Route { return &u.route.Load().Route }

// Set replaces the process and the route in one step. The address is empty if there is no process.
func (u *Upstream) Set(address string, next routes.Route) {
	old := u.route.Load()
	b := old.backend
	if address == "" {
		b = nil
	} else if b == nil || b.address != address {
		b = newBackend(address, u.transportFor(next))
	}
	if old.backend == b && reflect.DeepEqual(old.Route, next) {
		return
	}
	u.route.Store(&route{Route: next, backend: b, replaced: make(chan struct{})})
	close(old.replaced)
	if old.backend != nil && old.backend != b {
		u.startDrain(old.backend)
	}
}

func (u *Upstream) startDrain(b *backend) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.draining[b] = true
	go func() { // This goroutine exits after the backend's last request.
		b.drain()
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.draining, b)
	}()
}

// Busy lists the addresses of the backends that have open requests, or connections that are about to be closed.
func (u *Upstream) Busy() (addresses []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for b := range u.draining {
		addresses = append(addresses, b.address)
	}
	if b := u.route.Load().backend; b != nil && b.open.Load() > 0 {
		addresses = append(addresses, b.address)
	}
	return addresses
}

// TakeOutcomes returns the current backend's counts of answered, failed and possibly hung requests, and resets them.
func (u *Upstream) TakeOutcomes() (o routes.Outcomes) {
	if b := u.route.Load().backend; b != nil {
		// Read b.suspects before b.failed, so that a request that has just failed appears in at least one of the two counts.
		o.Suspects = b.suspects.Swap(0)
		o.Backend, o.Answered, o.Failed = b.address, b.answered.Swap(0), b.failed.Swap(0)
	}
	return o
}

// Retrying returns middleware that retries a request if the route to the service changes before the service has responded. It
// repeats the whole handler chain `next`, not just the call to the service, because the new route may serve different static files.
func (u *Upstream) Retrying(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		x := exchange.Of(w)
		for again := true; again; again = x.Retry.Wanted {
			x.Route, x.Retry.Wanted = u.Route(), false
			next.ServeHTTP(w, req)
		}
	})
}

// ServeHTTP forwards a request to the service, or marks it for a retry if its route has changed. The handler must be wrapped in Retrying.
func (u *Upstream) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	x, now := exchange.Of(w), u.route.Load()
	switch {
	case x.Route != &now.Route:
		x.Retry.Wanted = true
	case now.Protocol == model.ProtocolTCP: // A route still leads here, although a rollback has changed the protocol.
		u.fail(x, req, nil)
	case now.Static != nil && now.backend == nil && !now.Hold: // The environment serves only static files, and has no process.
		http.Error(w, http.StatusText(http.StatusNotFound), http.StatusNotFound)
	case now.Unresponsive && u.cfg.Host.LeftBalancer():
		// This host has left the balancer, so the client should reconnect to another host. Only a response can
		// tell it to, so do not forward the request to the unresponsive process, where it would hang.
		u.hold(x, req, now, nil)
	case now.backend != nil:
		u.forward(x, req, now)
	case now.Hold:
		u.hold(x, req, now, nil)
	default:
		u.fail(x, req, nil)
	}
}

func (u *Upstream) forward(x *exchange.Exchange, req *http.Request, now *route) {
	// Increment the backend's count of open requests first, and then check that the route has not changed.
	// Otherwise draining the backend could miss a request that is about to use it.
	b := now.backend
	b.open.Add(1)
	if u.route.Load() != now {
		b.leave()
		x.Retry.Wanted = true
		return
	}
	a := &attempt{backend: b, endpoints: &u.endpoints, exchange: x, request: req}
	switch err := a.run(); {
	case err == nil:
		countFailedCall(x)
	case neverSent(err):
		u.hold(x, req, now, err)
	case !x.Retry.Repeated && isSafe(req) && !timedOut(err):
		x.Retry.Repeated = true // Repeat the request only once, because it may be what kills the process.
		u.hold(x, req, now, err)
	default:
		u.fail(x, req, err)
	}
}

// hold makes a request wait until its route is replaced, for example after a process restart. After
// routes.HoldLimit, it fails the request with the given error.
func (u *Upstream) hold(x *exchange.Exchange, req *http.Request, now *route, cause error) {
	if x.Retry.Limit == nil {
		x.Retry.Limit = time.After(routes.HoldLimit)
	}
	select {
	case <-now.replaced:
		x.Retry.Wanted = true
	case <-x.Retry.Limit:
		u.fail(x, req, cause)
	case <-req.Context().Done():
	}
}

// isSafe reports whether a request is safe to retry, so that it may reach the service twice.
func isSafe(req *http.Request) bool {
	return req.ContentLength == 0 && (req.Method == http.MethodGet || req.Method == http.MethodHead || req.Method == http.MethodOptions)
}
