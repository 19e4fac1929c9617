// This file contains the coordinator's metrics.

package coordinator

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

type metrics struct {
	promotions   *prometheus.CounterVec
	publications *prometheus.CounterVec
	duration     prometheus.Histogram
	open         *prometheus.GaugeVec
}

func newMetrics() metrics {
	m := metrics{
		promotions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_release_promotions_total", Help: "Promotions that this daemon finished, by final state.",
		}, []string{"state"}),
		publications: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_release_publication_attempts_total", Help: "Publication attempts by this daemon, by resulting state.",
		}, []string{"publisher", "state"}),
		duration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "forgeyard_release_promotion_duration_seconds", Help: "Time from the request of a promotion until it finished, approvals included.",
			Buckets: prometheus.ExponentialBuckets(0.01, 4, 10),
		}),
		open: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "forgeyard_release_open_work", Help: "Unfinished promotions by state, and webhooks with undelivered notifications; only on the coordinator.",
		}, []string{"state"}),
	}
	m.promotions.WithLabelValues(string(model.Published))
	m.promotions.WithLabelValues(string(model.Failed))
	return m
}

// Collectors returns the coordinator's metrics.
func (c *Coordinator) Collectors() []prometheus.Collector {
	return []prometheus.Collector{c.metrics.promotions, c.metrics.publications, c.metrics.duration, c.metrics.open}
}

func (m metrics) count(found []task) {
	n := map[model.State]float64{}
	for _, t := range found {
		n[t.State]++
	}
	for _, state := range []model.State{model.Pending, model.Approved, model.Promoting} {
		m.open.WithLabelValues(string(state)).Set(n[state])
	}
	m.open.WithLabelValues("Notifying").Set(n[model.Published])
}
