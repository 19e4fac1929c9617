// This file contains the coordinator's counters.

package coordinator

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

type metrics struct {
	builds                       *prometheus.CounterVec
	pollFailures, statusFailures prometheus.Counter
}

func newMetrics() metrics {
	m := metrics{
		builds: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_source_builds_total", Help: "Builds that this daemon ended, by final state.",
		}, []string{"state"}),
		pollFailures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "forgeyard_source_poll_failures_total", Help: "Polls of a repository's refs and pull requests that failed on this daemon.",
		}),
		statusFailures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "forgeyard_source_status_failures_total", Help: "Attempts of this daemon to send or read back a commit status that failed.",
		}),
	}
	for _, state := range model.States() {
		if state.Final() && state != model.Missed {
			m.builds.WithLabelValues(string(state))
		}
	}
	return m
}

// Collectors returns the coordinator's metrics.
func (c *Coordinator) Collectors() []prometheus.Collector {
	return []prometheus.Collector{c.metrics.builds, c.metrics.pollFailures, c.metrics.statusFailures}
}
