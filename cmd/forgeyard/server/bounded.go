// This file keeps a slow Prometheus collector from delaying a scrape. Each runs in its own goroutine, one call at a time, and is omitted if it is late.

package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// CollectTimeout is how long a scrape waits for each metrics collector. Collectors run concurrently. Without the
// timeout, a collector that hangs during a PostgreSQL outage would also block the metrics that report the outage.
const CollectTimeout = time.Second

type boundedCollector struct {
	inner prometheus.Collector
	late  prometheus.Counter
	log   *slog.Logger

	mu  sync.Mutex
	now *collection // the running collection, or nil
}

// collection holds the result of one call to a Prometheus collector. Read it only after the `ended` channel is closed.
type collection struct {
	ended   chan struct{}
	metrics []prometheus.Metric
	err     error
}

// Describe implements prometheus.Collector by calling the wrapped collector.
func (b *boundedCollector) Describe(ch chan<- *prometheus.Desc) { b.inner.Describe(ch) }

// Collect forwards the collector's metrics, or none if it times out. If a call from an earlier scrape is still running,
// Collect waits for that one.
func (b *boundedCollector) Collect(ch chan<- prometheus.Metric) {
	timer := time.NewTimer(CollectTimeout)
	defer timer.Stop()
	run := b.begin()
	select {
	case <-run.ended:
	case <-timer.C:
		b.late.Inc()
		return
	}
	if run.err != nil {
		b.late.Inc()
		b.log.Warn("a collector of metrics failed", "error", run.err)
	}
	for _, m := range run.metrics {
		ch <- m
	}
}

func (b *boundedCollector) running() *collection {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.now
}

// begin starts collecting metrics in a goroutine, or returns the collection that is already in progress. Metrics.settle waits for that goroutine.
func (b *boundedCollector) begin() *collection {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.now != nil {
		return b.now
	}
	run := &collection{ended: make(chan struct{})}
	b.now = run
	go func() {
		run.metrics, run.err = gather(b.inner)
		b.mu.Lock()
		b.now = nil
		b.mu.Unlock()
		close(run.ended)
	}()
	return run
}

// gather collects c's metrics and evaluates them immediately. Lazy values would otherwise be evaluated later in the scrape, where no timeout applies.
func gather(c prometheus.Collector) (metrics []prometheus.Metric, err error) {
	ch, done := make(chan prometheus.Metric), make(chan struct{})
	go func() {
		defer close(done)
		for m := range ch {
			metrics = append(metrics, read(m))
		}
	}()
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panicked: %v", r)
		}
		close(ch)
		<-done
	}()
	c.Collect(ch)
	// Use a bare return, which does not read the named result "metrics". The goroutine above may append to
	// it until the deferred function has waited for that goroutine.
	return
}

// value is a metric whose value has already been read.
type value struct {
	desc *prometheus.Desc
	text *dto.Metric
	err  error
}

func read(m prometheus.Metric) (v value) {
	v = value{text: &dto.Metric{}}
	defer func() {
		if r := recover(); r != nil {
			v.err = fmt.Errorf("panicked: %v", r)
			v.desc = cmp.Or(v.desc, prometheus.NewInvalidDesc(v.err))
		}
	}()
	v.desc = m.Desc()
	v.err = m.Write(v.text)
	return v
}

// Desc implements prometheus.Metric.
func (v value) Desc() *prometheus.Desc { return v.desc }

func (v value) Write(out *dto.Metric) error {
	if v.err != nil {
		return v.err
	}
	out.Label, out.Gauge, out.Counter, out.Summary = v.text.Label, v.text.Gauge, v.text.Counter, v.text.Summary
	out.Untyped, out.Histogram, out.TimestampMs = v.text.Untyped, v.text.Histogram, v.text.TimestampMs
	return nil
}
