package traces

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"
)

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
