package pages

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/metrics"
	"github.com/p2pcache/p2pcache/node"
)

// This file writes Prometheus' text format without Prometheus' client. That client imports package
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
		if _, err := w.Write(page.text()); err != nil {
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
type exposition map[string]*family

// family is a metric with all of its series.
type family struct {
	help, kind string
	series     map[string]*series // by their labels
}

// series is the lines of a metric that have the same labels.
type series struct {
	name   string
	labels []string // such as group="scores", sorted
	lines  []byte
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// begin adds a series without lines.
func (e exposition) begin(d *metrics.Desc, kind string, values ...string) *series {
	if e[d.Name] == nil {
		e[d.Name] = &family{help: d.Help, kind: kind, series: map[string]*series{}}
	}
	s := &series{name: d.Name}
	for i, label := range d.Labels {
		s.labels = append(s.labels, label+`="`+labelEscaper.Replace(values[i])+`"`)
	}
	slices.Sort(s.labels)
	e[d.Name].series[strings.Join(s.labels, ",")] = s
	return s
}

// add adds a line. suffix follows the metric's name, and further labels follow those of the series.
func (s *series) add(suffix string, value float64, further ...string) {
	labels := strings.Join(slices.Concat(s.labels, further), ",")
	if labels != "" {
		labels = "{" + labels + "}"
	}
	s.lines = fmt.Appendf(s.lines, "%s%s%s %s\n", s.name, suffix, labels, formatValue(value))
}

func formatValue(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) }

// Counter implements metrics.Sink.
func (e exposition) Counter(d *metrics.Desc, value float64, labels ...string) {
	e.begin(d, "counter", labels...).add("", value)
}

// Gauge implements metrics.Sink.
func (e exposition) Gauge(d *metrics.Desc, value float64, labels ...string) {
	e.begin(d, "gauge", labels...).add("", value)
}

// Histogram implements metrics.Sink.
func (e exposition) Histogram(d *metrics.Desc, h node.Histogram, labels ...string) {
	s := e.begin(d, "histogram", labels...)
	for _, b := range h.Buckets {
		s.add("_bucket", float64(b.Count), `le="`+formatValue(b.UpTo.Seconds())+`"`)
	}
	s.add("_bucket", float64(h.Count), `le="+Inf"`)
	s.add("_sum", h.Sum.Seconds())
	s.add("_count", float64(h.Count))
}

// text returns all metrics, sorted by name and labels.
func (e exposition) text() []byte {
	var b bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(e)) {
		f := e[name]
		fmt.Fprintf(&b, "# HELP %s %s\n# TYPE %s %s\n", name, f.help, name, f.kind)
		for _, labels := range slices.Sorted(maps.Keys(f.series)) {
			b.Write(f.series[labels].lines)
		}
	}
	return b.Bytes()
}
