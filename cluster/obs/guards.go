// This file measures how often and why each role's guard was revoked, and how long a granted role takes to become active.

package obs

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// Guards counts the Service's trace events and forwards them to another tracer. It implements trace.Tracer and prometheus.Collector.
type Guards struct {
	next       trace.Tracer
	revoked    *prometheus.CounterVec
	transition *prometheus.HistogramVec

	mu      sync.Mutex
	granted map[fsm.Role]trace.Event // the newest grant of each role, until it is active or revoked
}

// NewGuards returns a Guards that forwards events to next, which may be nil.
func NewGuards(next trace.Tracer) *Guards {
	if next == nil {
		next = trace.Discard
	}
	g := &Guards{
		next: next,
		revoked: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: namespace, Name: "guard_revocations_total", Help: "Times that this process lost its right to act for a role, by role and cause.",
		}, []string{"role", "cause"}),
		transition: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: namespace, Name: "role_transition_duration_seconds",
			Help:    "Time from the assignment of a role to this process until the role is active.",
			Buckets: []float64{.005, .02, .1, .25, .5, 1, 2, 4, 8, 16},
		}, []string{"role"}),
		granted: map[fsm.Role]trace.Event{},
	}
	for _, r := range fsm.BuiltinRoles() {
		for _, cause := range []string{"moved", "regenerated", "unconfirmed", "fenced", "unknown", "gave_up", "died", "declined"} {
			g.revoked.WithLabelValues(r.String(), cause)
		}
	}
	return g
}

// Trace implements trace.Tracer.
func (g *Guards) Trace(e trace.Event) {
	g.next.Trace(e)
	switch e.Kind {
	case trace.Grant:
		g.mu.Lock()
		g.granted[e.Role] = e
		g.mu.Unlock()
	case trace.Active:
		if began, ok := g.settle(e); ok && e.Mono >= began.Mono {
			g.transition.WithLabelValues(e.Role.String()).Observe(float64(e.Mono-began.Mono) / 1e9)
		}
	case trace.Inactive:
		g.settle(e)
		g.revoked.WithLabelValues(e.Role.String(), e.Detail).Inc()
	}
}

// settle stops tracking the pending grant for e's role and epoch, and returns the event with which
// that grant began. It returns false if no such grant is pending.
func (g *Guards) settle(e trace.Event) (trace.Event, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	began, ok := g.granted[e.Role]
	if !ok || began.Epoch != e.Epoch {
		return trace.Event{}, false
	}
	delete(g.granted, e.Role)
	return began, true
}

// Describe implements prometheus.Collector.
func (g *Guards) Describe(out chan<- *prometheus.Desc) {
	g.revoked.Describe(out)
	g.transition.Describe(out)
}

// Collect implements prometheus.Collector.
func (g *Guards) Collect(out chan<- prometheus.Metric) {
	g.revoked.Collect(out)
	g.transition.Collect(out)
}
