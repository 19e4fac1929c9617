// Package spans makes the OpenTelemetry spans of proposals, for both coordination engines. They go to the process's
// global tracer provider, which records nothing unless the daemon or an embedder has set one.
package spans

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// An End is a function that finishes a proposal's spans and records its result.
type End func(cluster.Commit, error)

func start(ctx context.Context, name string, attrs ...attribute.KeyValue) (context.Context, End) {
	ctx, span := otel.Tracer("forgeyard").Start(ctx, name, trace.WithAttributes(attrs...))
	return ctx, func(c cluster.Commit, err error) {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		} else if span.IsRecording() {
			span.SetAttributes(attribute.Int64("forgeyard.raft.index", int64(c.Index)), attribute.Int64("forgeyard.raft.term", int64(c.Term)),
				attribute.Int64("forgeyard.epoch", int64(c.Epoch)))
		}
		span.End()
	}
}

// Propose starts the span coordination.propose. For a change of members or of the leader, it first
// starts a parent span, coordination.membership or coordination.leader_change.
func Propose(ctx context.Context, c fsm.Command) (context.Context, End) {
	kind, endParent := attribute.String("forgeyard.command", c.Kind().String()), End(func(cluster.Commit, error) {})
	switch c := c.(type) {
	case fsm.AddLearner, fsm.PromoteVoter, fsm.RemoveMember, fsm.UpdateMember:
		ctx, endParent = start(ctx, "coordination.membership", kind)
	case fsm.BumpEpoch:
		if c.Role == 0 {
			ctx, endParent = start(ctx, "coordination.leader_change", kind)
		}
	}
	ctx, end := start(ctx, "coordination.propose", kind)
	return ctx, func(commit cluster.Commit, err error) {
		end(commit, err)
		endParent(commit, err)
	}
}

// Commit starts the span coordination.commit. On the leader, it lasts from appending the entry until it is applied.
func Commit(ctx context.Context) (context.Context, End) { return start(ctx, "coordination.commit") }

const traceParent = "traceparent"

// Parent returns the W3C traceparent of ctx for a call to another node; "" when nothing is traced.
func Parent(ctx context.Context) string {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	return carrier[traceParent]
}

// Under returns a context that continues the trace of another node, given its W3C traceparent. A malformed traceparent is ignored.
func Under(ctx context.Context, parent string) context.Context {
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{traceParent: parent})
}
