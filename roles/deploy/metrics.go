// This file defines the metrics of deployments and module calls.

package deploy

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const metricPrefix = "forgeyard_deploy_"

type meter struct {
	targets, calls    *prometheus.CounterVec
	phases, callTimes *prometheus.HistogramVec
	unready           prometheus.Histogram
	held              prometheus.Counter
	called            sync.Map // the names of the modules that have metric series
}

func newMeter() *meter {
	counter := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Name: metricPrefix + name, Help: help}
	}
	seconds := func(name, help string, least float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: metricPrefix + name, Help: help, Buckets: prometheus.ExponentialBuckets(least, 3, 10)}
	}
	return &meter{
		targets: prometheus.NewCounterVec(counter("targets_total", "Deployment requests that this daemon finished as coordinator, by final state."),
			[]string{"state"}),
		calls: prometheus.NewCounterVec(counter("module_calls_total", "Module calls for client requests, by module and result."),
			[]string{"module", "result"}),
		held:      prometheus.NewCounter(counter("held_requests_total", "Requests that waited for a deployment to finish or for the live revision to load.")),
		phases:    prometheus.NewHistogramVec(seconds("phase_seconds", "Duration of each deployment phase on the coordinator.", 0.001), []string{"phase"}),
		callTimes: prometheus.NewHistogramVec(seconds("module_call_seconds", "Time of a module call.", 0.0001), []string{"module"}),
		unready:   prometheus.NewHistogram(seconds("fenced_seconds", "Time from this node's prepare to its finalize or rollback.", 0.003)),
	}
}

func (m *meter) collectors(n *participant.Node) []prometheus.Collector {
	ready := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: metricPrefix + "ready", Help: "1 while this node runs the live revision and no deployment is in flight.",
	}, func() float64 {
		if n.Report().Ready {
			return 1
		}
		return 0
	})
	for _, s := range []model.State{model.Live, model.Reverted, model.Failed, model.Superseded, model.NeedsRolling, model.Refused} {
		m.targets.WithLabelValues(string(s))
	}
	return []prometheus.Collector{m.targets, moduleSeries{m, n}, m.held, m.phases, m.unready, ready}
}

// moduleSeries collects the metric series of the deployed modules, and drops the series of all other modules.
type moduleSeries struct {
	*meter
	node *participant.Node
}

func (s moduleSeries) Describe(out chan<- *prometheus.Desc) {
	s.calls.Describe(out)
	s.callTimes.Describe(out)
}

func (s moduleSeries) Collect(out chan<- prometheus.Metric) {
	if live := s.node.Serving(); live != nil {
		defer live.Release()
		s.called.Range(func(key, _ any) bool {
			name := key.(string)
			if !slices.ContainsFunc(live.Manifest.Modules, func(m bundle.Module) bool { return m.Name == name }) {
				s.called.Delete(name)
				s.calls.DeletePartialMatch(prometheus.Labels{"module": name})
				s.callTimes.DeleteLabelValues(name)
			}
			return true
		})
	}
	s.calls.Collect(out)
	s.callTimes.Collect(out)
}

func (m *meter) ended(s model.State)    { m.targets.WithLabelValues(string(s)).Inc() }
func (m *meter) fenced(d time.Duration) { m.unready.Observe(d.Seconds()) }

func (m *meter) took(phase string, d time.Duration) {
	m.phases.WithLabelValues(phase).Observe(d.Seconds())
}

// Held implements admission.Meter.
func (m *meter) Held() { m.held.Inc() }

// Called implements admission.Meter.
func (m *meter) Called(module string, took time.Duration, err error) {
	result := "answered"
	if err != nil {
		result = "failed"
	}
	m.calls.WithLabelValues(module, result).Inc()
	m.callTimes.WithLabelValues(module).Observe(took.Seconds())
	m.called.Store(module, true)
}
