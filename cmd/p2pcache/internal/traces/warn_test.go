package traces_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/traces"
)

func TestAWrongVariableIsAWarningWithoutCredentials(t *testing.T) {
	for _, variable := range []string{
		"OTEL_RESOURCE_ATTRIBUTES=team=shop,",
		"OTEL_EXPORTER_OTLP_HEADERS=Authorization Bearer hunter2",
		"OTEL_EXPORTER_OTLP_TIMEOUT=soon",
		"OTEL_TRACES_SAMPLER=sometimes",
		"OTEL_EXPORTER_OTLP_ENDPOINT=localhost:1",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=user:hunter2@localhost:1",
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc",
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
			if tracer == nil || warnings == "" || strings.Contains(warnings, "hunter2") {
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
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "10")
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "0")
	tracer := traces.Start(t.Context(), "node1", "v1", func(err error) { t.Error(err) })
	if err := tracer.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
