package traces_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/traces"
)

func TestAWrongVariableIsAWarningWithoutCredentials(t *testing.T) {
	for name, value := range map[string]string{
		"OTEL_RESOURCE_ATTRIBUTES":   "team=shop,",
		"OTEL_EXPORTER_OTLP_HEADERS": "Authorization Bearer hunter2",
		"OTEL_EXPORTER_OTLP_TIMEOUT": "soon",
		"OTEL_TRACES_SAMPLER":        "sometimes",
	} {
		t.Run(name, func(t *testing.T) {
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
