package pages

import (
	"cmp"
	"io"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"sync/atomic"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/metrics"
	"github.com/p2pcache/p2pcache/node"
)

// This file gathers metrics without the registry of Prometheus' client. That client imports package
// expvar, which would publish the command line of every program that imports package nodeadmin.

// metricsHandler serves the metrics of n, of the process and of the build.
func metricsHandler(n Node, log zerolog.Logger) http.Handler {
	failures := &metrics.Desc{
		Name: "promhttp_metric_handler_errors_total", Help: "Requests for the metrics that failed, in whole or in part.", Labels: []string{"cause"},
	}
	var unread, unwritten atomic.Uint64
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		page := exposition{}
		metrics.Report(n.Stats(), page)
		build, labels := BuildInfo()
		page.Gauge(build, 1, labels...)
		page.addRuntime()
		if err := page.addProcess(); err != nil {
			unread.Add(1)
			log.Warn().Err(err).Msg("metrics are incomplete")
		}
		page.Counter(failures, float64(unread.Load()), "gathering")
		page.Counter(failures, float64(unwritten.Load()), "encoding")
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		if err := page.writeTo(w); err != nil {
			unwritten.Add(1)
		}
	})
}

// BuildInfo returns the metric that says what runs, and the values of its labels.
func BuildInfo() (d *metrics.Desc, labels []string) {
	version, revision := Build()
	d = &metrics.Desc{Name: "p2pcache_build_info", Help: "Always 1; its labels say what runs.", Labels: []string{"version", "revision", "goversion"}}
	return d, []string{version, revision, runtime.Version()}
}

// exposition collects metrics, by their names.
type exposition map[string]*dto.MetricFamily

// add adds a series, and returns it for the caller to set its value.
func (e exposition) add(d *metrics.Desc, kind dto.MetricType, labels ...string) *dto.Metric {
	series := &dto.Metric{}
	for i, name := range d.Labels {
		series.Label = append(series.Label, &dto.LabelPair{Name: &name, Value: new(labels[i])})
	}
	slices.SortFunc(series.Label, func(a, b *dto.LabelPair) int { return cmp.Compare(*a.Name, *b.Name) })

	if e[d.Name] == nil {
		e[d.Name] = &dto.MetricFamily{Name: &d.Name, Help: &d.Help, Type: &kind}
	}
	family := e[d.Name]
	family.Metric = append(family.Metric, series)
	return series
}

// Counter implements metrics.Sink.
func (e exposition) Counter(d *metrics.Desc, value float64, labels ...string) {
	e.add(d, dto.MetricType_COUNTER, labels...).Counter = &dto.Counter{Value: &value}
}

// Gauge implements metrics.Sink.
func (e exposition) Gauge(d *metrics.Desc, value float64, labels ...string) {
	e.add(d, dto.MetricType_GAUGE, labels...).Gauge = &dto.Gauge{Value: &value}
}

// Histogram implements metrics.Sink.
func (e exposition) Histogram(d *metrics.Desc, h node.Histogram, labels ...string) {
	histogram := &dto.Histogram{SampleCount: &h.Count, SampleSum: new(h.Sum.Seconds())}
	for _, b := range h.Buckets {
		histogram.Bucket = append(histogram.Bucket, &dto.Bucket{UpperBound: new(b.UpTo.Seconds()), CumulativeCount: &b.Count})
	}
	e.add(d, dto.MetricType_HISTOGRAM, labels...).Histogram = histogram
}

// writeTo writes all metrics in the text format, sorted by name and labels.
func (e exposition) writeTo(w io.Writer) error {
	for _, name := range slices.Sorted(maps.Keys(e)) {
		family := e[name]
		slices.SortFunc(family.Metric, compareLabels)
		// Prometheus rejects a whole scrape that has a series twice. The names of two members can
		// become equal when invalid UTF-8 in them is replaced.
		family.Metric = slices.CompactFunc(family.Metric, func(a, b *dto.Metric) bool { return compareLabels(a, b) == 0 })
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return nil
}

func compareLabels(a, b *dto.Metric) int {
	return slices.CompareFunc(a.Label, b.Label, func(a, b *dto.LabelPair) int { return cmp.Compare(*a.Value, *b.Value) })
}
