// This file exports trace spans over OTLP, if the standard OTEL_* variables enable that.

package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/obs"
	"github.com/forgeyard/forgeyard/roles/store"
)

// flushTimeout is how long a stopping daemon tries to send its last spans.
const flushTimeout = 2 * time.Second

// startTracing sets the global tracer provider if the environment names a receiver. The stop function flushes the
// remaining spans. An unsupported setting causes only a warning, because these variables are often set for a whole
// machine.
func startTracing(cfg config.Config, version string, log *slog.Logger) (stop func(), err error) {
	exporter := os.Getenv("OTEL_TRACES_EXPORTER")
	protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "http/protobuf")
	asked := cmp.Or(exporter, os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")) != ""
	switch {
	case !asked || exporter == "none" || strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true"):
		return func() {}, nil
	case exporter != "" && exporter != "otlp" || protocol != "http/protobuf":
		log.Warn("tracing is off: only OTEL_TRACES_EXPORTER=otlp with the protocol http/protobuf is supported", "exporter", exporter, "protocol", protocol)
		return func() {}, nil
	}
	ctx := context.Background()
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("spans were not exported", "error", err) }))
	otlp, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("start the OTLP exporter: %w", err)
	}
	service, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", "forgeyard"),
		attribute.String("service.version", version),
		attribute.String("service.instance.id", cfg.Cluster.NodeID),
	), resource.WithFromEnv())
	if err != nil {
		log.Warn("OTEL_RESOURCE_ATTRIBUTES is partly malformed", "error", err)
	}
	provider := sdk.NewTracerProvider(sdk.WithBatcher(otlp), sdk.WithResource(service))
	otel.SetTracerProvider(provider)
	return func() {
		ctx, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("the last spans were not exported", "error", err)
		}
	}, nil
}

// traceFence records a trace span for a fenced database operation. It does so only if the operation writes a new epoch to the
// fence, fails, or belongs to an existing trace. Tracing the scheduler's routine writes would produce hundreds of traces a second.
func traceFence(ctx context.Context, op store.Operation) {
	if op.Kind != store.OperationRaise && op.Err == nil && !trace.SpanFromContext(ctx).IsRecording() {
		return
	}
	_, span := otel.Tracer("forgeyard").Start(ctx, obs.SpanFence, trace.WithTimestamp(op.Began), trace.WithAttributes(
		attribute.String("forgeyard.operation", string(op.Kind)), attribute.String("forgeyard.role", op.Role.String()),
		attribute.Int64("forgeyard.epoch", int64(op.Epoch)), attribute.String("forgeyard.outcome", op.Outcome.String())))
	if op.Err != nil {
		span.SetStatus(codes.Error, op.Err.Error())
	}
	span.End(trace.WithTimestamp(op.Began.Add(op.Took)))
}
