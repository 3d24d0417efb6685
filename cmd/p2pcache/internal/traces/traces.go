// Package traces records loads from the origin as OpenTelemetry spans, if the environment names a
// collector.
package traces

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// endpoints are the environment variables of the OpenTelemetry specification that name a collector.
var endpoints = [...]string{"OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"}

// Tracer records spans and sends them. A nil Tracer does nothing. It is safe for concurrent use.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
}

// Start returns a Tracer that sends spans over HTTP to the OTLP endpoint in the environment. If
// there is no endpoint, it returns nil. It also respects the other variables of the specification,
// such as OTEL_TRACES_SAMPLER and OTEL_SERVICE_NAME. It calls warn for a wrong variable, and later
// for spans that cannot be sent.
func Start(ctx context.Context, member, version string, warn func(error)) *Tracer {
	if !Wanted() {
		return nil
	}
	reportTo(warn)
	checkExporter(warn)
	exporter, err := otlptracehttp.New(ctx)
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
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter, batchOptions(warn)...), sdk.WithResource(about))
	return &Tracer{provider, provider.Tracer("github.com/p2pcache/p2pcache")}
}

// Wanted reports whether the environment asks for traces.
func Wanted() bool {
	if isVariable("OTEL_SDK_DISABLED", "true") || isVariable("OTEL_TRACES_EXPORTER", "none") {
		return false
	}
	return slices.ContainsFunc(endpoints[:], func(name string) bool { return os.Getenv(name) != "" })
}

// isVariable reports whether an environment variable has this value, in any letter case.
func isVariable(name, value string) bool {
	return strings.EqualFold(strings.TrimSpace(os.Getenv(name)), value)
}

// Continue returns the context of a request. If the request's header names a trace, loads with this
// context become spans of that trace.
func Continue(r *http.Request) context.Context {
	return propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
}

// Parent returns the header that Continue reads, for the trace in ctx. If ctx has none, it returns
// "".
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

// maxQueue limits the spans that wait, because the SDK allocates their queue at the start.
const maxQueue = 1 << 24

// checkExporter warns of the wrong variables that the exporter accepts in silence. It does not
// print an endpoint, because that may have a password.
func checkExporter(warn func(error)) {
	for _, name := range endpoints {
		if value := os.Getenv(name); value != "" && !strings.Contains(value, "://") {
			warn(fmt.Errorf("%s must be a URL, such as http://collector:4318", name))
		}
	}
	protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"))
	if protocol = strings.TrimSpace(protocol); protocol != "" && !strings.HasPrefix(protocol, "http/") {
		warn(fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL %.20q is not supported; exporting spans over HTTP instead", protocol))
	}
}

// batchOptions reads the variables OTEL_BSP_*. The SDK does not check them, and panics if a size
// is negative or huge.
func batchOptions(warn func(error)) []sdk.BatchSpanProcessorOption {
	number := func(name string, least, most, standard int) int {
		text := strings.TrimSpace(os.Getenv(name))
		n, err := strconv.Atoi(text)
		if err == nil && least <= n && n <= most {
			return n
		}
		if text != "" {
			warn(fmt.Errorf("%s must be a number from %d to %d; using the default of %d", name, least, most, standard))
		}
		return standard
	}
	queue := number("OTEL_BSP_MAX_QUEUE_SIZE", 1, maxQueue, sdk.DefaultMaxQueueSize)
	batch := number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 1, maxQueue, sdk.DefaultMaxExportBatchSize)
	delay := number("OTEL_BSP_SCHEDULE_DELAY", 1, math.MaxInt32, sdk.DefaultScheduleDelay)
	timeout := number("OTEL_BSP_EXPORT_TIMEOUT", 0, math.MaxInt32, sdk.DefaultExportTimeout)
	return []sdk.BatchSpanProcessorOption{
		sdk.WithMaxQueueSize(queue), sdk.WithMaxExportBatchSize(min(batch, queue)),
		sdk.WithBatchTimeout(time.Duration(delay) * time.Millisecond),
		sdk.WithExportTimeout(time.Duration(timeout) * time.Millisecond),
	}
}

// reportTo makes the SDK, for the whole process, pass its problems to warn instead of printing
// them.
func reportTo(warn func(error)) {
	otel.SetLogger(logr.New(errorSink(warn)))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		if !errors.Is(err, resource.ErrPartialResource) { // Start reports it with the variable's name
			warn(errors.New(sanitize.URLs(err.Error())))
		}
	}))
}

// errorSink is a logr.LogSink for the SDK's errors about its variables. It leaves out their
// arguments, because OTEL_EXPORTER_OTLP_HEADERS holds credentials.
type errorSink func(error)

func (s errorSink) Error(err error, message string, _ ...any) {
	s(fmt.Errorf("invalid OTEL_* environment variable: %s: %s", message, sanitize.URLs(fmt.Sprint(err))))
}

func (errorSink) Init(logr.RuntimeInfo)            {}
func (errorSink) Enabled(int) bool                 { return false }
func (errorSink) Info(int, string, ...any)         {}
func (s errorSink) WithValues(...any) logr.LogSink { return s }
func (s errorSink) WithName(string) logr.LogSink   { return s }
