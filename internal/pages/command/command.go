// Package command has the pages that only the command p2pcache serves. Their libraries register
// handlers on http.DefaultServeMux, which the command never serves. No package that other programs
// can import may import this one.
package command

import (
	"net/http"
	"net/http/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node/nodeprom"
)

// Extend adds the profiles to p, and has Prometheus' client collect the metrics of the process.
// That client knows them on more systems than Linux. The metrics of more are served too. Call
// Extend before p.Show.
func Extend(p *pages.Pages, more ...prometheus.Collector) {
	metrics := func(n pages.Node, log zerolog.Logger) http.Handler { return metricsHandler(n, log, more) }
	p.Extend(pages.Extension{Metrics: metrics, Profiles: map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol, "/debug/pprof/trace": pprof.Trace,
	}})
}

// metricsHandler serves the metrics of n and of the process. It has a registry of its own, so that
// two nodes in one process do not conflict.
func metricsHandler(n pages.Node, log zerolog.Logger, more []prometheus.Collector) http.Handler {
	registry := processRegistry()
	registry.MustRegister(more...)
	return pages.MetricsHandler(n, log, registry.Gather)
}

// NewRegistry returns a registry with the metrics of n, of the process and of the build.
func NewRegistry(n pages.Node) *prometheus.Registry {
	registry := processRegistry()
	registry.MustRegister(nodeprom.NewCollector(n))
	return registry
}

func processRegistry() *prometheus.Registry {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		buildInfo(),
	)
	return registry
}

// DroppedLogLines returns the metric for the lines that the log has dropped.
func DroppedLogLines(count func() uint64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "p2pcache_log_lines_dropped_total",
		Help: "Log lines that were dropped because writes to standard error blocked or failed.",
	}, func() float64 { return float64(count()) })
}

func buildInfo() prometheus.Collector {
	d, labels := pages.BuildInfo()
	gauge := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: d.Name, Help: d.Help}, d.Labels)
	gauge.WithLabelValues(labels...).Set(1)
	return gauge
}
