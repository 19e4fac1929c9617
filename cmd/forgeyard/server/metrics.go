// This file serves the process's metrics at /metrics, from a private registry.

package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

// Metrics is a daemon's metrics registry. Labels hold only route patterns, methods and status codes, so callers cannot cause unbounded cardinality.
type Metrics struct {
	registry *prometheus.Registry
	bounded  []*boundedCollector
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	streams  prometheus.Gauge
}

// NewMetrics returns a registry with the process, version and API metrics, plus the given collectors. Each
// collector must finish within CollectTimeout. It is an error for two collectors to export the same metric.
func NewMetrics(v model.Version, log *slog.Logger, more ...prometheus.Collector) (*Metrics, error) {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "forgeyard_http_requests_total", Help: "Requests answered, by route pattern, method and status.",
		}, []string{"route", "method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "forgeyard_http_request_duration_seconds", Help: "Time to answer a request; streams are not counted.",
			Buckets: []float64{.001, .005, .02, .1, .5, 2, 10},
		}, []string{"route", "method"}),
		streams: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "forgeyard_sse_clients", Help: "Clients that follow a stream of events on this daemon.",
		}),
	}
	build := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "forgeyard_build_info", Help: "Always 1; the labels identify the build.",
	}, []string{"version", "commit", "go"})
	build.WithLabelValues(v.Version, v.Commit, v.Go).Set(1)
	late := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "forgeyard_metrics_incomplete_total", Help: "Collectors that a scrape left out because they did not answer in time or failed.",
	})
	all := []prometheus.Collector{
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		build, m.requests, m.duration, m.streams, late,
	}
	for _, c := range more {
		b := &boundedCollector{inner: c, late: late, log: log}
		m.bounded = append(m.bounded, b)
		all = append(all, b)
	}
	for _, c := range all {
		if err := m.registry.Register(c); err != nil {
			return nil, fmt.Errorf("metrics: %w", err)
		}
	}
	return m, nil
}

// handler serves the metrics to Prometheus.
func (m *Metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
}

// observe counts the requests of a route.
func (m *Metrics) observe(route access.Route, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begun, method := time.Now(), route.Method
		if method == "" {
			// Count all unknown methods under one label. Callers choose the method, so the number of label values would otherwise be unbounded.
			method = "other"
		}
		out := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		panicked := true
		defer func() {
			if panicked {
				out.status = http.StatusInternalServerError
			}
			m.requests.WithLabelValues(route.Pattern, method, strconv.Itoa(out.status)).Inc()
			if !route.Stream {
				m.duration.WithLabelValues(route.Pattern, method).Observe(time.Since(begun).Seconds())
			}
		}()
		next.ServeHTTP(out, r)
		panicked = false
	})
}

// statusWriter notes the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
	told   bool
}

// WriteHeader notes the first final status.
func (w *statusWriter) WriteHeader(status int) {
	if !w.told && status >= 200 {
		w.status, w.told = status, true
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Write(b []byte) (int, error) {
	w.told = true
	return w.ResponseWriter.Write(b)
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// settle waits until collectors that outlasted their scrape have returned, or until ctx is done.
func (m *Metrics) settle(ctx context.Context) error {
	for _, b := range m.bounded {
		if run := b.running(); run != nil {
			select {
			case <-run.ended:
			case <-ctx.Done():
				return fmt.Errorf("a metrics collector is hanging: %w", ctx.Err())
			}
		}
	}
	return nil
}
