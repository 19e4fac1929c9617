// This file counts, traces and logs each database operation that is checked against a role's epoch (a fenced operation).

package obs

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// FencedOperation is one database operation that was checked against a role's epoch, and
// its result. Kind and Outcome each have a fixed set of values.
type FencedOperation struct {
	Kind       string // "write", "assert" or "raise"
	Role       fsm.Role
	Generation fsm.Generation
	Epoch      fsm.Epoch
	Began      time.Time
	Took       time.Duration
	Outcome    string
	Err        error // nil if the operation was applied
}

// Fences counts fenced operations. It is a prometheus.Collector.
type Fences struct {
	spans      Spans
	log        *slog.Logger
	operations *prometheus.CounterVec
	rejected   *prometheus.CounterVec
}

// NewFences returns an observer of fenced database operations. Both spans and log may be nil. Even
// failures are logged only at debug level, because a revoked role logs the cause itself.
func NewFences(spans Spans, log *slog.Logger) *Fences {
	if spans == nil {
		spans = NoSpans
	}
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	f := &Fences{
		spans: spans, log: log,
		operations: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: namespace, Name: "coordination_fenced_operations_total",
			Help: "Database operations of this process that were checked against a role's epoch, by kind and outcome.",
		}, []string{"role", "operation", "outcome"}),
		rejected: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: namespace, Name: "fence_rejected_total",
			Help: "Operations that were refused because their epoch may not write, by the guard or by the database.",
		}, []string{"role"}),
	}
	for _, r := range fsm.BuiltinRoles() { // Create the counters at zero, because Prometheus's increase() misses a counter's first event otherwise.
		f.rejected.WithLabelValues(r.String())
		for _, operation := range []string{"write", "raise"} {
			for _, outcome := range []string{"Applied", "NotApplied", "Lost", "Unknown"} {
				f.operations.WithLabelValues(r.String(), operation, outcome)
			}
		}
	}
	return f
}

// Observe records one operation. Call it once, when the outcome is known.
func (f *Fences) Observe(ctx context.Context, op FencedOperation) {
	role := op.Role.String()
	f.operations.WithLabelValues(role, op.Kind, op.Outcome).Inc()
	if op.Err != nil && cluster.KindOf(op.Err) == cluster.Fenced {
		f.rejected.WithLabelValues(role).Inc()
	}
	attrs := []slog.Attr{
		slog.String("operation", op.Kind), slog.String("role", role), slog.Uint64("generation", uint64(op.Generation)),
		slog.Uint64("epoch", uint64(op.Epoch)), slog.String("outcome", op.Outcome),
	}
	f.spans.Span(ctx, Span{Name: SpanFence, Began: op.Began, Took: op.Took, Attrs: attrs, Err: op.Err})
	if op.Err != nil {
		attrs = append(attrs, slog.Any("err", op.Err))
	}
	f.log.LogAttrs(ctx, slog.LevelDebug, "fenced operation", attrs...)
}

// Describe implements prometheus.Collector.
func (f *Fences) Describe(out chan<- *prometheus.Desc) {
	f.operations.Describe(out)
	f.rejected.Describe(out)
}

// Collect implements prometheus.Collector.
func (f *Fences) Collect(out chan<- prometheus.Metric) {
	f.operations.Collect(out)
	f.rejected.Collect(out)
}
