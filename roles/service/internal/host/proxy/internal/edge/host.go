// Package edge handles a connection before its requests reach an environment: the PROXY protocol, the visitor's address,
// readiness checks, certificates by SNI, ACME challenges and redirects.
//
// This file holds the state of the host, and answers readiness checks.
package edge

import (
	"io"
	"net"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/relay"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// Host is the proxy's copy of a routes.HostState. It is safe for concurrent use.
type Host struct {
	pending   journal.Pending
	trust     atomic.Pointer[Trust]
	bridges   bridges
	readiness atomic.Int32
	relay     atomic.Pointer[relay.Table]
	relayed   routes.Relay // the source of the relay's table; only Apply uses it
	// Dial connects to other hosts. It must not change after the first Apply.
	Dial relay.Dialer

	mu        sync.Mutex
	visits    routes.Visits
	lastCheck time.Time
}

// NewHost returns a host that is ready, and trusts the default peers (see Trust).
func NewHost(pending journal.Pending) *Host {
	h := &Host{pending: pending, Dial: new(net.Dialer).DialContext}
	h.relay.Store(&relay.Table{})
	h.trust.Store(&Trust{})
	return h
}

// Apply updates the trusted load balancers and the host's readiness. Open connections keep the client address from their PROXY header.
func (h *Host) Apply(s routes.HostState) error {
	trust, err := newTrust(s.Balancers)
	if err != nil {
		return err
	}
	h.trust.Store(&trust)
	h.readiness.Store(int32(s.Readiness))
	if !reflect.DeepEqual(s.Relay, h.relayed) {
		h.relayed = s.Relay
		h.relay.Store(relay.NewTable(s.Relay, h.Dial))
	}
	return nil
}

// Relay returns the present table of the other hosts and their sites.
func (h *Host) Relay() *relay.Table { return h.relay.Load() }

// Trust returns the peers that are trusted now.
func (h *Host) Trust() *Trust { return h.trust.Load() }

func (h *Host) answer() routes.Readiness { return routes.Readiness(h.readiness.Load()) }

// ShedsClients reports whether responses should ask clients to close their connections. That is true while the host is
// stopping. It is also true for an unready host behind a load balancer, because a TCP balancer keeps existing connections
// to a host that it has removed. Without a balancer it would not help, since clients would reconnect to the same host.
func (h *Host) ShedsClients() bool {
	readiness := h.answer()
	return readiness == routes.Stopping || readiness != routes.Ready && h.balanced()
}

// LeftBalancer reports whether this host is deliberately failing a load balancer's health checks. It
// does that when its environments are healthier on other hosts.
func (h *Host) LeftBalancer() bool {
	return h.answer() == routes.Degraded && h.balanced()
}

// balanced reports whether a balancer has checked the host within the last minute.
func (h *Host) balanced() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.lastCheck) <= routes.BalancedFor
}

// serveReadiness answers a load balancer's readiness check. It accepts every method, because HAProxy uses OPTIONS by default.
func (h *Host) serveReadiness(w http.ResponseWriter) {
	h.addVisits(routes.Visits{Checks: 1})
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	readiness := h.answer()
	if readiness != routes.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = io.WriteString(w, readiness.String()+"\n") // The error is ignored, because the load balancer notices a broken connection itself.
}

func (h *Host) addVisits(more routes.Visits) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.visits.Add(more)
	if more.Checks > 0 {
		h.lastCheck = time.Now()
	}
	h.pending.Signal()
}

// TakeVisits returns the request counts accumulated since its last call, and resets them.
func (h *Host) TakeVisits() (taken routes.Visits) {
	h.mu.Lock()
	defer h.mu.Unlock()
	taken, h.visits = h.visits, routes.Visits{}
	return taken
}

// refuseHeader counts a connection whose PROXY header is malformed, or comes from a peer that may not send one.
func (h *Host) refuseHeader(peer net.Addr) {
	h.addVisits(routes.Visits{RefusedHeaders: routes.Refusals{Count: 1, Peer: AddressOf(peer.String())}})
}
