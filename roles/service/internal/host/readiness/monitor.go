// This file collects the facts that decide a host's readiness, and passes each result to the proxy and to the daemon.

package readiness

import (
	"crypto/rand"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Proxy answers the balancer's checks. *front.Front implements it.
type Proxy interface {
	SetReadiness(routes.Readiness)
	Flush()
	Balanced() bool
	Visits() routes.Visits
}

// Monitor keeps a proxy's readiness up to date. It is safe for concurrent use.
type Monitor struct {
	proxy Proxy
	log   *slog.Logger

	mu        sync.Mutex
	copies    map[string]wire.CopyState // the states that the environments report
	missing   map[string][]string       // the targets that this host lacks, by the owner of their routes
	unreached []wire.HostPort
	facts     Facts
	answer    routes.Readiness
	heardAt   time.Time   // when facts.Peers arrived
	expiry    *time.Timer // expiry fires when facts.Peers is too old. It is nil until the first peer list arrives or an environment starts serving.
	published wire.Readiness
	changed   chan struct{} // closed and replaced when the published readiness changes
}

// NewMonitor returns the monitor of a host without environments. The caller must close it.
func NewMonitor(proxy Proxy, log *slog.Logger) *Monitor {
	return &Monitor{
		proxy: proxy, log: log, copies: map[string]wire.CopyState{}, missing: map[string][]string{},
		facts: Facts{Copies: map[string]wire.CopyState{}, AwaitsPeers: true}, changed: make(chan struct{}),
	}
}

// Close stops the monitor's timer.
func (m *Monitor) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.expiry != nil {
		m.expiry.Stop()
	}
}

// SetCopy records the state of an environment on this host. An empty state means that the environment does not affect the host's readiness.
func (m *Monitor) SetCopy(environment string, state wire.CopyState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.copies[environment] == state {
		return
	}
	m.copies[environment] = state
	if state == "" {
		delete(m.copies, environment)
	}
	m.followCopies()
}

// SetMissingTargets records to which environments an owner has routes, although this host does not have them.
// They count as broken copies.
func (m *Monitor) SetMissingTargets(owner string, targets []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(m.missing[owner], targets) {
		m.missing[owner] = targets
		m.followCopies()
	}
}

// SetUnreached records the ports to which this host cannot pass visitors. They are published, and change no answer.
func (m *Monitor) SetUnreached(ports []wire.HostPort) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(m.unreached, ports) {
		m.unreached = ports
		m.decide()
	}
}

// followCopies updates the readiness after a change of the copies. The caller holds the mutex.
func (m *Monitor) followCopies() {
	clear(m.facts.Copies)
	for _, targets := range m.missing {
		for _, target := range targets {
			m.facts.Copies[target] = wire.CopyBroken
		}
	}
	maps.Copy(m.facts.Copies, m.copies)
	if m.expiry == nil && m.facts.servesACopy() { // Start the timeout for the first message about the other hosts' readiness.
		m.expiry = time.AfterFunc(wire.PeersTTL, m.expire)
	}
	m.decide()
}

// SetPeers records a snapshot of the other hosts' readiness, which is valid for wire.PeersTTL.
func (m *Monitor) SetPeers(peers wire.Peers) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.facts.Peers, m.facts.AwaitsPeers, m.heardAt = peers, false, time.Now()
	if m.expiry == nil {
		m.expiry = time.AfterFunc(wire.PeersTTL, m.expire)
	} else {
		m.expiry.Reset(wire.PeersTTL)
	}
	m.decide()
}

func (m *Monitor) expire() {
	m.mu.Lock()
	defer m.mu.Unlock()
	// Check the age again, because fresh readiness data about the other hosts may have arrived just as the timer fired.
	if time.Since(m.heardAt) >= wire.PeersTTL {
		m.facts.Peers, m.facts.AwaitsPeers = wire.Peers{}, false
		m.decide()
	}
}

// Published returns the readiness to report to the other hosts, and a channel that is closed when it changes.
func (m *Monitor) Published() (wire.Readiness, <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.published, m.changed
}

// decide recomputes the host's readiness, and publishes the result. The caller holds the mutex.
func (m *Monitor) decide() {
	verdict := Decide(m.facts)
	// Remember whether this host has joined the load balancer while still starting. If it has, other hosts
	// rely on it, so it must announce a Claim before it may leave.
	m.facts.Joined = verdict.Answer != routes.Starting && m.facts.has(wire.CopyStarting)
	if !verdict.Claims {
		m.facts.Claim = ""
	} else if m.facts.Claim == "" {
		m.facts.Claim = rand.Text()
	}
	if verdict.Answer != m.answer {
		m.answer = verdict.Answer
		// Update the proxy first. A recovering host must pass the load balancer's checks again before it tells the other hosts that it is back.
		m.proxy.SetReadiness(m.answer)
		m.log.Info("the host's readiness has changed", "answer", m.answer.String(), "copies", maps.Clone(m.facts.Copies))
	}
	now := wire.Readiness{
		Copies: maps.Clone(m.facts.Copies), Claim: m.facts.Claim, Unreached: m.unreached,
		Unready: m.answer == routes.Starting || m.answer == routes.Stopping, Stopping: m.facts.Stopping,
	}
	if !reflect.DeepEqual(now, m.published) {
		m.published = now
		close(m.changed)
		m.changed = make(chan struct{})
	}
}
