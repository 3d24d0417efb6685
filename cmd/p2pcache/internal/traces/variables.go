package traces

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/contrib/propagators/autoprop"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

// Each variable of the OpenTelemetry specification is followed, or named in a warning. Other names
// are left alone: Kubernetes sets OTEL_COLLECTOR_PORT for a service called otel-collector.

const exporterPrefix = `OTEL_EXPORTER_OTLP_(TRACES_)?`

var (
	endpoints = names(exporterPrefix + `ENDPOINT`)
	ofScheme  = names(exporterPrefix + `(ENDPOINT|INSECURE|CERTIFICATE|CLIENT_\w+)`)
	limits    = names(`OTEL_(SPAN_|EVENT_|LINK_)?(ATTRIBUTE|EVENT|LINK)_\w+_LIMIT`)

	// ofTracing matches the variables that change how loads are traced.
	ofTracing = names(exporterPrefix + `(PROTOCOL|HEADERS|TIMEOUT|COMPRESSION|INSECURE|CERTIFICATE|CLIENT_\w+)|` +
		`OTEL_(PROPAGATORS|TRACES_SAMPLER\w*|BSP_\w+)|` + limits.String())

	// unsupported matches those for metrics, logs, other exporters, and the SDK's configuration.
	unsupported = names(`OTEL_(METRICS?|LOGS?|LOGRECORD|BLRP|CONFIG|EXPERIMENTAL|SEMCONV)_\w+|OTEL_ENTITIES|` +
		`OTEL_EXPORTER_(ZIPKIN|JAEGER|PROMETHEUS|OTLP_(METRICS?|LOGS|SPAN))_\w+`)
)

func names(pattern string) *regexp.Regexp { return regexp.MustCompile(`^(` + pattern + `)$`) }

// variable returns the value of a variable. As in the specification, an empty one is not set.
func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// setVariables returns the sorted names of the variables that are set and match a pattern.
func setVariables(pattern *regexp.Regexp) (found []string) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); pattern.MatchString(name) && variable(name) != "" {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

// listIn returns the distinct entries of a variable, in lower case.
func listIn(name string) (list []string) {
	for entry := range strings.SplitSeq(strings.ToLower(variable(name)), ",") {
		entry = strings.TrimSpace(entry)
		if entry != "" && !slices.Contains(list, entry) {
			list = append(list, entry)
		}
	}
	return list
}

// Wanted reports whether the environment asks for traces: it names an endpoint, or the exporter
// otlp, whose default endpoint is on localhost.
func Wanted() bool {
	return !isDisabled() && (len(setVariables(endpoints)) > 0 || slices.Contains(listIn("OTEL_TRACES_EXPORTER"), "otlp"))
}

func isDisabled() bool {
	return strings.EqualFold(variable("OTEL_SDK_DISABLED"), "true") || strings.EqualFold(variable("OTEL_TRACES_EXPORTER"), "none")
}

// WarnOfIgnored calls warn for the variables of the specification that have no effect, whether or
// not traces are wanted. It is silent if the environment turns traces off.
func WarnOfIgnored(warn func(error)) {
	if isDisabled() {
		return
	}
	if value := variable("OTEL_SDK_DISABLED"); value != "" && !strings.EqualFold(value, "false") {
		warn(fmt.Errorf("OTEL_SDK_DISABLED must be true or false, got %.20q; using false", value))
	}
	if slices.ContainsFunc(listIn("OTEL_TRACES_EXPORTER"), func(name string) bool { return name != "otlp" }) {
		warn(fmt.Errorf("OTEL_TRACES_EXPORTER %.40q is not supported; the only exporter is otlp", variable("OTEL_TRACES_EXPORTER")))
	}
	isOff := func(name string) bool { return strings.EqualFold(variable(name), "none") }
	if ignored := slices.DeleteFunc(setVariables(unsupported), isOff); len(ignored) > 0 {
		warn(fmt.Errorf("ignoring %s: not supported; only traces are exported, with OTLP", strings.Join(ignored, ", ")))
	}
	if ignored := slices.DeleteFunc(setVariables(ofTracing), isOff); len(ignored) > 0 && !Wanted() {
		warn(fmt.Errorf("ignoring %s: tracing is off; set OTEL_EXPORTER_OTLP_ENDPOINT", strings.Join(ignored, ", ")))
	}
}

// propagator returns the formats in OTEL_PROPAGATORS. autoprop would not read that variable in any
// letter case, nor with spaces.
func propagator(warn func(error)) propagation.TextMapPropagator {
	formats := listIn("OTEL_PROPAGATORS")
	if len(formats) == 0 {
		return propagation.TraceContext{}
	}
	if slices.Contains(formats, "baggage") {
		warn(errors.New("ignoring baggage in OTEL_PROPAGATORS: a load serves all callers of its key, so the origin gets only the trace"))
	}
	p, err := autoprop.TextMapPropagator(formats...)
	if err != nil {
		warn(fmt.Errorf("invalid OTEL_PROPAGATORS: %w; use tracecontext, b3, b3multi, jaeger, xray, ottrace or none", err))
	}
	if p == nil {
		return propagation.TraceContext{}
	}
	return p
}

// checkValues warns of the wrong values that the SDK accepts in silence. It does not print an
// endpoint, because that may have a password.
func checkValues(warn func(error)) {
	for _, name := range setVariables(endpoints) {
		if !strings.Contains(variable(name), "://") {
			warn(fmt.Errorf("%s must be a URL, such as http://collector:4318", name))
		}
	}
	if name, value := exporterOption("PROTOCOL"); !slices.Contains([]string{"", "http/protobuf", "http/json"}, value) {
		warn(fmt.Errorf("%s %.20q is not supported; exporting spans over HTTP instead", name, value))
	}
	if name, value := exporterOption("COMPRESSION"); !slices.Contains([]string{"", "gzip", "none"}, value) {
		warn(fmt.Errorf("%s must be gzip or none, got %.20q; using none", name, value))
	}
	_, endpoint := exporterOption("ENDPOINT")
	isPlain := strings.HasPrefix(strings.ToLower(endpoint), "http:")
	if name, value := exporterOption("INSECURE"); value != "" && endpoint != "" && strings.EqualFold(value, "true") != isPlain {
		warn(fmt.Errorf("%s overrides the scheme of the endpoint; remove it", name))
	}
	for _, prefix := range []string{"OTEL_EXPORTER_OTLP_CLIENT_", "OTEL_EXPORTER_OTLP_TRACES_CLIENT_"} {
		if (variable(prefix+"CERTIFICATE") == "") != (variable(prefix+"KEY") == "") {
			warn(fmt.Errorf("only one of %[1]sCERTIFICATE and %[1]sKEY is set; using neither", prefix))
		}
	}
	for _, name := range setVariables(limits) {
		if _, err := strconv.Atoi(os.Getenv(name)); err != nil {
			warn(fmt.Errorf("%s must be a number; using the default", name))
		}
	}
	if variable("OTEL_TRACES_SAMPLER_ARG") != "" && variable("OTEL_TRACES_SAMPLER") == "" {
		warn(errors.New("ignoring OTEL_TRACES_SAMPLER_ARG: OTEL_TRACES_SAMPLER is not set"))
	}
}

// exporterOption returns the variable that decides an option of the exporter, and its value.
func exporterOption(option string) (name, value string) {
	name = "OTEL_EXPORTER_OTLP_TRACES_" + option
	if variable(name) == "" {
		name = "OTEL_EXPORTER_OTLP_" + option
	}
	return name, variable(name)
}

// maxQueue limits the spans that wait, because the SDK allocates their queue at the start.
const maxQueue = 1 << 24

// batchOptions reads the variables OTEL_BSP_*. The SDK does not check them, and panics if a size
// is negative or huge.
func batchOptions(warn func(error)) []sdk.BatchSpanProcessorOption {
	number := func(name string, least, most, standard int) int {
		text := variable(name)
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
		switch text := sanitize.URLs(err.Error()); {
		case errors.Is(err, resource.ErrPartialResource): // Start reports it with the variable's name
		case samplerError.MatchString(text):
			if variable("OTEL_TRACES_SAMPLER") != "" { // the SDK takes an empty one for a name
				warn(fmt.Errorf("invalid OTEL_TRACES_SAMPLER or OTEL_TRACES_SAMPLER_ARG: %s", text))
			}
		default:
			warn(errors.New(text))
		}
	}))
}

// samplerError matches the SDK's errors about a sampler, whose types are not exported.
var samplerError = regexp.MustCompile(`^(unsupported sampler|parsing sampler|invalid trace ID ratio)`)

// optionByWord has the exporter's options by a word of its messages, which name no variable.
var optionByWord = map[string]string{"url": "ENDPOINT", "duration": "TIMEOUT", "header": "HEADERS", "tls": `\w*(CERTIFICATE|KEY)`}

// errorSink is a logr.LogSink for the SDK's errors about its variables. It leaves out their
// arguments, because OTEL_EXPORTER_OTLP_HEADERS holds credentials.
type errorSink func(error)

func (s errorSink) Error(err error, message string, _ ...any) {
	var suspects string
	for word, option := range optionByWord {
		if strings.Contains(message, word) {
			suspects = strings.Join(setVariables(names(exporterPrefix+option)), " or ")
		}
	}
	s(fmt.Errorf("invalid %s: %s: %s", cmp.Or(suspects, "OTEL_* environment variable"), message, sanitize.URLs(fmt.Sprint(err))))
}

func (errorSink) Init(logr.RuntimeInfo)            {}
func (errorSink) Enabled(int) bool                 { return false }
func (errorSink) Info(int, string, ...any)         {}
func (s errorSink) WithValues(...any) logr.LogSink { return s }
func (s errorSink) WithName(string) logr.LogSink   { return s }
