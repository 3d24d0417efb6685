package traces

import "testing"

// The test is internal, because an export would go to a port that it does not own.
func TestTheDefaultEndpointUsesPlainHTTPUnlessAVariableChoosesTheScheme(t *testing.T) {
	for name, isPlain := range map[string]bool{
		"OTEL_TRACES_EXPORTER": true, "OTEL_EXPORTER_OTLP_TIMEOUT": true,
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": false, "OTEL_EXPORTER_OTLP_INSECURE": false, "OTEL_EXPORTER_OTLP_CERTIFICATE": false,
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "set")
			if got := len(exporterOptions()) > 0; got != isPlain {
				t.Errorf("plain HTTP is forced: %v", got)
			}
		})
	}
}
