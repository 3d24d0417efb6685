// Package traces records loads from the origin as OpenTelemetry spans, if the environment names a
// collector.
package traces

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// Tracer records spans and sends them. A nil Tracer does nothing. It is safe for concurrent use.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
}

// Start returns a Tracer that sends spans over HTTP to the OTLP endpoint in the environment, or nil
// unless traces are [Wanted]. It also follows the specification's other variables for traces, and
// sets the propagator of the process to that of OTEL_PROPAGATORS. It calls warn for a wrong
// variable, and later for spans that cannot be sent.
func Start(ctx context.Context, member, version string, warn func(error)) *Tracer {
	if !Wanted() {
		return nil
	}
	reportTo(warn)
	checkValues(warn)
	exporter, err := otlptracehttp.New(ctx, exporterOptions()...)
	if err != nil {
		warn(fmt.Errorf("tracing is disabled: cannot create the OTLP exporter: %w", err))
		return nil
	}
	about, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", "p2pcache"), attribute.String("service.version", version),
		attribute.String("service.instance.id", member),
	), resource.WithFromEnv())
	if err != nil {
		warn(fmt.Errorf("ignoring invalid entries in OTEL_RESOURCE_ATTRIBUTES: %w; the format is NAME=VALUE,NAME=VALUE", err))
	}
	otel.SetTextMapPropagator(propagator(warn))
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter, batchOptions(warn)...), sdk.WithResource(about))
	return &Tracer{provider, provider.Tracer("github.com/p2pcache/p2pcache")}
}

// exporterOptions gives the default endpoint the scheme of the specification, which is http. The
// exporter's own default is https.
func exporterOptions() []otlptracehttp.Option {
	if len(setVariables(ofScheme)) > 0 {
		return nil
	}
	return []otlptracehttp.Option{otlptracehttp.WithInsecure()}
}

// Continue returns the context of a request. If the request's header names a trace, loads with this
// context become spans of that trace. The formats in OTEL_PROPAGATORS come first. Traceparent is
// always read, because members pass on a trace in it.
func Continue(r *http.Request) context.Context {
	header := propagation.HeaderCarrier(r.Header)
	return otel.GetTextMapPropagator().Extract(propagation.TraceContext{}.Extract(r.Context(), header), header)
}

// Parent returns the Traceparent for the trace in ctx, or "" if it has none.
func Parent(ctx context.Context) string {
	if !trace.SpanContextFromContext(ctx).IsValid() {
		return ""
	}
	header := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, header)
	return header.Get("traceparent")
}

// Loader returns a loader that calls load in a span. The context that it passes to load contains
// the span. The span has the status Error only if the origin has failed or was too slow.
func (t *Tracer) Loader(group string, load node.Loader) node.Loader {
	if t == nil {
		return load
	}
	named := trace.WithAttributes(attribute.String("p2pcache.group", group))
	return func(ctx context.Context, key string) (node.Value, error) {
		ctx, span := t.tracer.Start(ctx, "load "+group, trace.WithSpanKind(trace.SpanKindClient), named)
		defer span.End()
		v, err := load(ctx, key)
		switch {
		case errors.Is(err, node.ErrNotFound):
			span.SetAttributes(attribute.Bool("p2pcache.found", false))
		case errors.Is(err, node.ErrUnchanged): // such as a 304
			span.SetAttributes(attribute.Bool("p2pcache.found", true), attribute.Bool("p2pcache.changed", false))
		case errors.Is(err, objects.ErrChanged): // the group goes on with the new version
			span.SetAttributes(attribute.Bool("p2pcache.changed", true))
		case err != nil && errors.Is(ctx.Err(), context.Canceled): // nobody waits for it any more
			span.SetAttributes(attribute.Bool("p2pcache.canceled", true))
		case err != nil:
			span.SetStatus(codes.Error, err.Error())
		default:
			span.SetAttributes(attribute.Bool("p2pcache.found", true), attribute.Int("p2pcache.value_bytes", len(v.Data)))
		}
		return v, err
	}
}

// Objects returns cfg with a Stat and a Read that are called in a span, like a loader.
func (t *Tracer) Objects(group string, cfg objects.Config) objects.Config {
	if t == nil {
		return cfg
	}
	traced := cfg
	traced.Stat = func(ctx context.Context, key string) (info objects.Info, err error) {
		_, err = t.Loader(group, func(ctx context.Context, key string) (_ node.Value, err error) {
			info, err = cfg.Stat(ctx, key)
			return node.Value{}, err
		})(ctx, key)
		return info, err
	}
	traced.Read = func(ctx context.Context, key, version string, p []byte, offset int64) error {
		_, err := t.Loader(group, func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: p}, cfg.Read(ctx, key, version, p, offset)
		})(ctx, key)
		return err
	}
	return traced
}

// Close sends the remaining spans. It returns when that is done or ctx ends.
func (t *Tracer) Close(ctx context.Context) error {
	if t == nil {
		return nil
	}
	return t.provider.Shutdown(ctx)
}
