// This file defines the Prometheus metrics of agent sessions and transfers.

package gateway

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// sessionMetrics counts what the agents of one daemon do.
type sessionMetrics struct {
	completions *prometheus.CounterVec
}

func newSessionMetrics() *sessionMetrics {
	m := &sessionMetrics{completions: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "forgeyard_completions_total", Help: "Attempts that ended through this daemon, by outcome.",
	}, []string{"outcome"})}
	// Create each series at 0, because Prometheus's rate() and increase() miss the first event of a series that starts at 1.
	for _, o := range []model.Outcome{model.Succeeded, model.Failed, model.TimedOut, model.Cancelled, model.Errored} {
		m.completions.WithLabelValues(string(o))
	}
	return m
}

func (m *sessionMetrics) countCompletions(of map[model.Outcome]int) {
	for o, n := range of {
		m.completions.WithLabelValues(string(o)).Add(float64(n))
	}
}

// Collectors returns the metrics of the agents linked to this daemon.
func (s *Sessions) Collectors() []prometheus.Collector {
	return []prometheus.Collector{
		s.metrics.completions,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "forgeyard_agents_linked", Help: "Agents whose link this daemon holds.",
		}, func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return float64(len(s.live))
		}),
	}
}

// transferMetrics counts the transfer streams of one daemon.
type transferMetrics struct {
	active   *prometheus.GaugeVec
	total    *prometheus.CounterVec
	bytes    *prometheus.CounterVec
	logBytes prometheus.Counter
}

func newTransferMetrics() *transferMetrics {
	return &transferMetrics{
		active: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "forgeyard_transfers", Help: "Transfer streams of agents that are open at this daemon, by kind.",
		}, []string{"kind"}),
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_transfers_total", Help: "Transfer streams that ended at this daemon, by kind and result.",
		}, []string{"kind", "result"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_transfer_bytes_total", Help: "Bytes of sources and artifacts that passed through this daemon, by kind.",
		}, []string{"kind"}),
		logBytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "forgeyard_log_bytes_total", Help: "Bytes of job output that this daemon stored, before compression.",
		}),
	}
}

func (t *transferMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{t.active, t.total, t.bytes, t.logBytes}
}
