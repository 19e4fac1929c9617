// All routes of one host. The keeper changes its hub, and the proxy's process holds a copy that gets the requests.

package proxy

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Mirror carries a hub's routes to the processes that serve them. Each method returns once they have answered.
type Mirror interface {
	// Publish sends the hub's Table and its HostState.
	Publish()
	// Busy reports whether a request to the backend at an address is open.
	Busy(address string) bool
}

// Hub is safe for concurrent use.
type Hub struct {
	trust  atomic.Pointer[Trust]
	mirror Mirror // nil: this process gets the requests
	names  atomic.Pointer[names]
	used   chan struct{}

	readiness atomic.Int32 // a Readiness
	visits    visitCounter

	mu       sync.Mutex
	routers  map[string]*Router // by environment
	domains  map[string][]wire.Domain
	draining map[*Backend]bool // of a copy: those that Apply has taken out of their route
}

// NewHub returns a hub without routes. mirror may be nil.
func NewHub(trust Trust, mirror Mirror) *Hub {
	h := &Hub{
		mirror: mirror, used: make(chan struct{}, 1),
		routers: map[string]*Router{}, domains: map[string][]wire.Domain{}, draining: map[*Backend]bool{},
	}
	h.trust.Store(&trust)
	h.names.Store(&names{})
	return h
}

// Router returns the router of an environment.
func (h *Hub) Router(environment string) *Router {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.router(environment)
}

func (h *Hub) router(environment string) *Router {
	if h.routers[environment] == nil {
		r := NewRouter(Trust{})
		r.hub, r.trust, h.routers[environment] = h, &h.trust, r
	}
	return h.routers[environment]
}

// SetDomains replaces the domains of an environment. The caller must not change the list afterwards.
func (h *Hub) SetDomains(environment string, list []wire.Domain) {
	h.mu.Lock()
	h.setDomains(environment, list)
	h.mu.Unlock()
	h.publish()
}

func (h *Hub) setDomains(environment string, list []wire.Domain) {
	if slices.EqualFunc(h.domains[environment], list, sameDomain) {
		return
	}
	h.domains[environment] = list
	if len(list) == 0 {
		delete(h.domains, environment)
	}
	h.names.Store(h.index())
}

func (h *Hub) publish() {
	if h != nil && h.mirror != nil {
		h.mirror.Publish()
	}
}

// PortName is what a public port serves: an environment's name, or one of the two below.
type PortName string

// The ports of all domains.
const (
	HTTPPort  PortName = "http"
	HTTPSPort PortName = "https"
)

// Handler returns what answers at a port.
func (h *Hub) Handler(d PortName) http.Handler {
	if d == HTTPPort || d == HTTPSPort {
		return http.HandlerFunc(h.serveDomain)
	}
	return h.Router(string(d))
}

// Table is a hub's routes, by environment.
type Table map[string]Entry

// Entry is one environment's part of a Table.
type Entry struct {
	Route
	Backend string        `json:"backend,omitempty"` // its address
	Domains []wire.Domain `json:"domains,omitempty"`
	Rules   wire.Rules    `json:"rules,omitzero"`
}

// Table returns the present routes.
func (h *Hub) Table() Table {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := Table{}
	for name, r := range h.routers {
		now := r.route.Load()
		e := Entry{Route: now.Route, Domains: h.domains[name], Rules: r.rules()}
		if now.backend != nil {
			e.Backend = now.backend.address
		}
		t[name] = e
	}
	return t
}

// Apply makes this hub a copy of another, whose static folders lie below files. One goroutine calls it.
func (h *Hub) Apply(t Table, files Files) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, e := range t {
		r := h.router(name)
		old := r.route.Load().backend
		next := old
		if e.Backend == "" {
			next = nil
		} else if old == nil || old.address != e.Backend {
			next = NewBackend(e.Backend, r.transportFor(e.Route))
		}
		r.files.Store(&files)
		if e.Rules != (wire.Rules{}) {
			r.SetRules(e.Rules) // before the route that they protect
		}
		r.Set(next, e.Route)
		r.SetRules(e.Rules)
		h.setDomains(name, e.Domains)
		if old != nil && old != next {
			h.draining[old] = true
			go h.drain(old) // it ends with the backend's last request
		}
	}
}

func (h *Hub) drain(b *Backend) {
	b.Drain(context.Background())
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.draining, b)
}

// Busy lists the addresses of the backends that have open requests, or connections that are about to be closed.
func (h *Hub) Busy() (addresses []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for b := range h.draining {
		addresses = append(addresses, b.address)
	}
	for _, r := range h.routers {
		if b := r.route.Load().backend; b != nil && b.Busy() {
			addresses = append(addresses, b.address)
		}
	}
	return addresses
}

// Usage is what has happened in one environment since the last Usage.
type Usage struct {
	Environment string       `json:"environment"`
	Traffic     wire.Traffic `json:"traffic"`
	Backend     string       `json:"backend,omitempty"` // the address to which the next three belong
	Answered    int64        `json:"answered,omitempty"`
	Failed      int64        `json:"failed,omitempty"`
	Suspects    int64        `json:"suspects,omitempty"` // the change in the number of requests that may turn out to hang
	Record      Record       `json:"record,omitzero"`    // only in what TakeRecords returns
	Visits      Visits       `json:"visits,omitzero"`    // only in what TakeVisits returns, which names no environment
}

// markUsed wakes the reader of Used. The hub may be nil.
func (h *Hub) markUsed() {
	if h == nil {
		return
	}
	select {
	case h.used <- struct{}{}:
	default:
	}
}

// Used has a value when TakeUsage, TakeRecords or TakeVisits may have something to return.
func (h *Hub) Used() <-chan struct{} { return h.used }

// TakeUsage returns the counts of the environments that had requests, and resets them.
func (h *Hub) TakeUsage() (list []Usage) {
	h.mu.Lock()
	routers := maps.Clone(h.routers)
	h.mu.Unlock()
	for name, r := range routers {
		u := Usage{Environment: name, Traffic: r.meter.take()}
		if b := r.route.Load().backend; b != nil {
			u.Suspects = b.newSuspects.Swap(0) // first, so that a request which has just failed is never missing from both counts
			u.Backend, u.Answered, u.Failed = b.address, b.answered.Swap(0), b.failed.Swap(0)
		}
		if u.Traffic.Requests+u.Traffic.Errors > 0 || u.Answered+u.Failed > 0 || u.Suspects != 0 {
			list = append(list, u)
		}
	}
	return list
}

// TakeRecords returns what the routers have recorded, for the keeper's hub.
func (h *Hub) TakeRecords() (list []Usage) {
	h.mu.Lock()
	routers := maps.Clone(h.routers)
	h.mu.Unlock()
	for name, r := range routers {
		for _, record := range r.TakeRecords() {
			list = append(list, Usage{Environment: name, Record: record})
		}
	}
	return list
}

// AddUsage takes over what a copy has counted.
func (h *Hub) AddUsage(u Usage) {
	if u.Visits != (Visits{}) {
		h.addVisits(u.Visits)
	}
	h.mu.Lock()
	r := h.routers[u.Environment]
	h.mu.Unlock()
	if r == nil {
		return
	}
	if len(u.Record.Requests)+len(u.Record.Notes) > 0 {
		r.journal.add(u.Record)
	}
	r.meter.add(u.Traffic)
	if b := r.route.Load().backend; b != nil && b.address == u.Backend {
		if t := b.tally.Load(); t != nil {
			t.add(u.Answered+u.Failed, u.Failed)
		}
		b.suspects.Add(u.Suspects)
		b.answers.Add(u.Answered)
	}
}
