package traces

import (
	"errors"
	"fmt"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/resource"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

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
