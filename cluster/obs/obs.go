// This file contains the names of coordination's metrics and spans, and helpers to create them.

// Package obs exposes coordination state as Prometheus metrics and trace spans. Collectors read the current state
// through the ordinary interfaces at each scrape, and keep no copy. Events (fenced operations, revocations and
// proposals) are counted as they happen. No collector registers itself. Label values come from fixed sets or are
// members' names, and are never ids.
package obs

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const namespace = "forgeyard"

// These are the tracing spans of cluster coordination.
const (
	SpanPropose      = "coordination.propose"
	SpanLeaderChange = "coordination.leader_change"
	SpanMembership   = "coordination.membership"
	SpanFence        = "coordination.fence"
)

// Span is one finished operation. Ids and epochs are attributes, never part of the name.
type Span struct {
	Name  string
	Began time.Time
	Took  time.Duration
	Attrs []slog.Attr
	Err   error // nil on success
}

// Spans receives finished spans, as an exporter does. It must not block and is called concurrently.
//
// The daemon does not use it: its spans go to OpenTelemetry's global tracer provider. Prefer that.
type Spans interface {
	Span(ctx context.Context, s Span)
}

// NoSpans discards all spans.
var NoSpans Spans = noSpans{}

type noSpans struct{}

func (noSpans) Span(context.Context, Span) {}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), help, labels, nil)
}

// scrape is one collection in progress.
type scrape chan<- prometheus.Metric

func (s scrape) gauge(d *prometheus.Desc, v float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (s scrape) counter(d *prometheus.Desc, v float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
}

// flag writes a boolean metric as 1 or 0.
func (s scrape) flag(d *prometheus.Desc, on bool, labels ...string) {
	v := 0.0
	if on {
		v = 1
	}
	s.gauge(d, v, labels...)
}

// stateset writes one series for each state: 1 for the current state, and 0 for the others.
func stateset[T ~string](s scrape, d *prometheus.Desc, now T, all ...T) {
	for _, state := range all {
		s.flag(d, state == now, string(state))
	}
}

// described sends the given metric descriptors to out.
func described(out chan<- *prometheus.Desc, all ...*prometheus.Desc) {
	for _, d := range all {
		out <- d
	}
}
