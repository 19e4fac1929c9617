// This file answers the readiness checks of balancers, and counts what a stopping keeper needs to know about them.

package proxy

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Readiness is a host's answer at model.ReadyPath. The numbers are sent between two binaries, so they never change.
type Readiness int32

// The answers. Only Ready has the status 200.
const (
	Ready    Readiness = 0
	Starting Readiness = 1
	Stopping Readiness = 2
	Degraded Readiness = 3 // other hosts serve an environment that this one cannot serve
)

// String returns the body of the answer.
func (r Readiness) String() string {
	switch r {
	case Ready:
		return "ready"
	case Starting:
		return "starting"
	case Stopping:
		return "stopping"
	}
	return "degraded"
}

// HostState is the part of a hub that belongs to no environment.
type HostState struct {
	Readiness Readiness       `json:"readiness,omitempty"`
	Balancers model.Balancers `json:"balancers,omitzero"`
}

// HostState returns the present state.
func (h *Hub) HostState() HostState {
	return HostState{Readiness: Readiness(h.readiness.Load()), Balancers: h.trust.Load().source}
}

// ApplyHostState copies the state of another hub.
func (h *Hub) ApplyHostState(s HostState) error {
	trust, err := NewTrust(s.Balancers)
	if err != nil {
		return err
	}
	h.SetTrust(trust)
	h.SetReadiness(s.Readiness)
	return nil
}

// SetTrust replaces the trusted peers. An open connection keeps the address that its PROXY header has named.
func (h *Hub) SetTrust(trust Trust) {
	h.trust.Store(&trust)
	h.publish()
}

// SetReadiness changes the answer to checks.
func (h *Hub) SetReadiness(r Readiness) {
	if h.readiness.Swap(int32(r)) != int32(r) {
		h.publish()
	}
}

func (h *Hub) stopping() bool { return Readiness(h.readiness.Load()) == Stopping }

// shedsClients reports whether answers must ask their clients to close the connection. A TCP balancer keeps the open
// connections of a host that it has removed. Without a balancer the clients would only come back to this host.
func (h *Hub) shedsClients() bool {
	readiness := Readiness(h.readiness.Load())
	return readiness == Stopping || readiness != Ready && h.Balanced()
}

// leftBalancer reports whether the host tells a balancer to use the better copies of other hosts. The hub may be nil.
func (h *Hub) leftBalancer() bool {
	return h != nil && Readiness(h.readiness.Load()) == Degraded && h.Balanced()
}

// Balanced reports whether a balancer has checked the host within the last minute.
func (h *Hub) Balanced() bool {
	h.visits.mu.Lock()
	defer h.visits.mu.Unlock()
	return time.Since(h.visits.lastCheck) <= time.Minute
}

// serveReadiness accepts every method, because HAProxy checks with OPTIONS by default.
func (h *Hub) serveReadiness(w http.ResponseWriter) {
	h.addVisits(Visits{Checks: 1})
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	readiness := Readiness(h.readiness.Load())
	if readiness != Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = io.WriteString(w, readiness.String()+"\n") // the balancer notices a broken connection
}

// Visits counts the requests to the ports of domains.
type Visits struct {
	// Checks counts the requests for model.ReadyPath.
	Checks int64 `json:"checks,omitempty"`
	// Requests counts all other requests, but only while the host is stopping.
	Requests int64 `json:"requests,omitempty"`
}

type visitCounter struct {
	mu        sync.Mutex
	total     Visits
	lastCheck time.Time
}

func (h *Hub) addVisits(more Visits) {
	c := &h.visits
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total.Checks += more.Checks
	c.total.Requests += more.Requests
	if more.Checks > 0 {
		c.lastCheck = time.Now()
	}
	h.markUsed()
}

// Visits returns the counts so far.
func (h *Hub) Visits() Visits {
	h.visits.mu.Lock()
	defer h.visits.mu.Unlock()
	return h.visits.total
}

// TakeVisits returns the counts for the keeper's hub, if there are any, and resets them.
func (h *Hub) TakeVisits() []Usage {
	c := &h.visits
	c.mu.Lock()
	defer c.mu.Unlock()
	taken := c.total
	c.total = Visits{}
	if taken == (Visits{}) {
		return nil
	}
	return []Usage{{Visits: taken}}
}
