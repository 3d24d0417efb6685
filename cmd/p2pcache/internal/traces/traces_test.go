package traces_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/traces"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

func start(t testing.TB) *traces.Tracer {
	t.Helper()
	return traces.Start(context.Background(), "node1", "v1", func(err error) {
		if strings.Contains(err.Error(), "OTEL_") {
			t.Error(err)
		}
	})
}

func TestTracingIsOffUnlessEnvironmentEnablesIt(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "")
	if start(t) != nil {
		t.Error("traced without an endpoint")
	}
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1")
	for name, value := range map[string]string{"OTEL_SDK_DISABLED": "True", "OTEL_TRACES_EXPORTER": "none"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, value)
			if start(t) != nil {
				t.Error("traced though it is disabled")
			}
		})
	}
}

func TestATracedLoaderAnswersAsItDidBefore(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1")
	tracer := start(t)
	broken := errors.New("broken")
	for _, want := range []error{nil, node.ErrNotFound, broken} {
		load := tracer.Loader("g", func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("v")}, want })
		if v, err := load(context.Background(), "k"); !errors.Is(err, want) || v.String() != "v" {
			t.Errorf("%v, error %v; want what the loader said", v, err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // nobody listens at the endpoint
	if err := tracer.Close(ctx); err == nil {
		t.Error("what could not be sent is not told")
	}
}

func TestOnlyAFailureOfTheOriginIsAFailedSpan(t *testing.T) {
	exports := make(chan string, 100)
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		exports <- string(body)
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	late, cancel := context.WithDeadline(t.Context(), time.Time{})
	defer cancel()
	for _, test := range []struct {
		ctx    context.Context
		err    error
		failed int // of the three spans
	}{
		{t.Context(), node.ErrNotFound, 0},
		{t.Context(), node.ErrUnchanged, 0},
		{t.Context(), objects.ErrChanged, 0},
		{canceled, context.Canceled, 0},
		{late, context.DeadlineExceeded, 3},
		{t.Context(), errors.New("origin answered 500"), 3},
	} {
		// Only the status of a span has the error's text.
		tracer, err := start(t), fmt.Errorf("in the status: %w", test.err)
		load := tracer.Loader("g", func(context.Context, string) (node.Value, error) { return node.Value{}, err })
		cfg := tracer.Objects("g", objects.Config{
			Stat: func(context.Context, string) (objects.Info, error) { return objects.Info{}, err },
			Read: func(context.Context, string, string, []byte, int64) error { return err },
		})
		_, _ = load(test.ctx, "k")
		_, _ = cfg.Stat(test.ctx, "k")
		_ = cfg.Read(test.ctx, "k", "1", nil, 0)
		if err := tracer.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		sent := ""
		for len(exports) > 0 {
			sent += <-exports
		}
		if spans, failed := strings.Count(sent, "load g"), strings.Count(sent, "in the status"); spans != 3 || failed != test.failed {
			t.Errorf("%v: %d of %d spans have failed, want %d of 3", test.err, failed, spans, test.failed)
		}
	}
}

func ExampleTracer_Loader() {
	var none *traces.Tracer
	load := none.Loader("g", func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("v")}, nil })
	v, err := load(context.Background(), "k")
	fmt.Println(v, err)
	// Output: v <nil>
}

func TestAWrongVariableIsAWarningWithoutCredentials(t *testing.T) {
	for _, variable := range []string{
		"OTEL_RESOURCE_ATTRIBUTES=team=shop,",
		"OTEL_EXPORTER_OTLP_HEADERS=Authorization Bearer hunter2",
		"OTEL_EXPORTER_OTLP_TIMEOUT=soon",
		"OTEL_TRACES_SAMPLER=sometimes",
		"OTEL_EXPORTER_OTLP_ENDPOINT=localhost:1",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=user:hunter2@localhost:1",
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc",
		"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/xml",
		"OTEL_EXPORTER_OTLP_COMPRESSION=zstd",
		"OTEL_EXPORTER_OTLP_INSECURE=false",
		"OTEL_EXPORTER_OTLP_CERTIFICATE=missing.pem",
		"OTEL_EXPORTER_OTLP_CLIENT_KEY=key.pem",
		"OTEL_TRACES_SAMPLER_ARG=0.1",
		"OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT=many",
		"OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT=1k",
		"OTEL_PROPAGATORS=b4",
		"OTEL_PROPAGATORS=tracecontext,baggage",
		"OTEL_BSP_SCHEDULE_DELAY=5s",
		"OTEL_BSP_SCHEDULE_DELAY=-1",
		"OTEL_BSP_EXPORT_TIMEOUT=soon",
		"OTEL_BSP_MAX_QUEUE_SIZE=-1",
		"OTEL_BSP_MAX_QUEUE_SIZE=99999999999999999",
		"OTEL_BSP_MAX_EXPORT_BATCH_SIZE=-1",
	} {
		name, value, _ := strings.Cut(variable, "=")
		t.Run(variable, func(t *testing.T) {
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1") // no span is sent
			t.Setenv(name, value)
			var warnings string
			tracer := traces.Start(t.Context(), "node1", "v1", func(err error) { warnings += err.Error() })
			if tracer == nil || !strings.Contains(warnings, name) || strings.Contains(warnings, "hunter2") {
				t.Errorf("tracer %v, warnings %q", tracer, warnings)
			}
			if err := tracer.Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestRightVariablesCauseNoWarning(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1") // no span is sent
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf")
	t.Setenv("OTEL_TRACES_SAMPLER", "")
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "10")
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "0")
	tracer := traces.Start(t.Context(), "node1", "v1", func(err error) { t.Error(err) })
	if err := tracer.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestAnIgnoredVariableIsNamed(t *testing.T) {
	for variable, isIgnored := range map[string]bool{
		"OTEL_SDK_DISABLED=1":                            true,
		"OTEL_TRACES_EXPORTER=zipkin":                    true,
		"OTEL_METRICS_EXPORTER=otlp":                     true,
		"OTEL_LOG_LEVEL=debug":                           true,
		"OTEL_CONFIG_FILE=otel.yaml":                     true,
		"OTEL_EXPORTER_OTLP_LOGS_HEADERS=secret=hunter2": true,
		"OTEL_PROPAGATORS=b3":                            true, // without an endpoint
		"OTEL_TRACES_EXPORTER=otlp":                      false,
		"OTEL_METRICS_EXPORTER=none":                     false,
		"OTEL_SERVICE_NAME=cache":                        false,
		"OTEL_COLLECTOR_PORT=4318":                       false,
	} {
		name, value, _ := strings.Cut(variable, "=")
		t.Run(variable, func(t *testing.T) {
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "")
			t.Setenv(name, value)
			var warnings string
			traces.WarnOfIgnored(func(err error) { warnings += err.Error() })
			if strings.Contains(warnings, name) != isIgnored || strings.Contains(warnings, "hunter2") {
				t.Errorf("warnings %q", warnings)
			}
			if traces.Wanted() != (variable == "OTEL_TRACES_EXPORTER=otlp") {
				t.Errorf("traces are wanted: %v", traces.Wanted())
			}
		})
	}
}

func TestATraceCrossesMembersInTheFormatOfOTELPropagators(t *testing.T) {
	const id, span = "5b8aa5a2d2c872e8321cf37308d69df2", "051581bf3cb55c13"
	collector := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	w3c, b3 := http.Header{"Traceparent": {"00-" + id + "-" + span + "-01"}}, http.Header{"B3": {id + "-" + span + "-1"}}
	for formats, c := range map[string]struct {
		got  http.Header
		sent []string // the fields that have the trace's ID
	}{
		"":                 {w3c, []string{"Traceparent"}},
		"none":             {w3c, nil},
		"b3":               {b3, []string{"B3"}},
		"b3multi":          {b3, []string{"X-B3-Traceid"}},
		"jaeger":           {http.Header{"Uber-Trace-Id": {id + ":" + span + ":0:1"}}, []string{"Uber-Trace-Id"}},
		"TraceContext, B3": {b3, []string{"B3", "Traceparent"}},
	} {
		t.Setenv("OTEL_PROPAGATORS", formats)
		tracer, header := start(t), http.Header{}
		load := tracer.Loader("g", func(ctx context.Context, _ string) (node.Value, error) {
			otel.GetTextMapPropagator().Inject(ctx, propagation.HeaderCarrier(header))
			return node.Value{}, nil
		})
		parent := traces.Parent(traces.Continue(&http.Request{Header: c.got}))
		_, _ = load(traces.Continue(&http.Request{Header: http.Header{"Traceparent": {parent}}}), "k")
		maps.DeleteFunc(header, func(_ string, values []string) bool { return !strings.Contains(values[0], id) })
		if sent := slices.Sorted(maps.Keys(header)); !slices.Equal(sent, c.sent) {
			t.Errorf("%q: the origin gets the trace in %q, want %q", formats, sent, c.sent)
		}
		if err := tracer.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}
