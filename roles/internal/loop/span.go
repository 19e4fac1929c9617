// This file creates tracing spans for a role's units of work.

package loop

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/forgeyard/forgeyard/cluster"
)

// Span starts an OpenTelemetry span for work done under a guard. id identifies the promotion or
// deployment. Call the returned function with the work's result to end the span.
func Span(ctx context.Context, name string, g cluster.RoleGuard, id string) (_ context.Context, end func(error)) {
	ctx, span := otel.Tracer("forgeyard").Start(ctx, name, trace.WithAttributes(
		attribute.String("forgeyard.role", g.Role().String()), attribute.Int64("forgeyard.epoch", int64(g.Epoch())), attribute.String("forgeyard.id", id)))
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}
}
