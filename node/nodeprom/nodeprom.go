// Package nodeprom exports the metrics of a [node.Node] to a Prometheus registry:
//
//	prometheus.MustRegister(nodeprom.NewCollector(n))
//
// It is a separate package, so that package node does not depend on the Prometheus client.
//
// The Prometheus client imports [expvar], which registers /debug/vars on
// [net/http.DefaultServeMux]. That page reveals the program's command line, so do not expose the
// default mux to untrusted clients if you import this package. Package
// [github.com/p2pcache/p2pcache/node/nodeadmin] serves the same metrics without expvar.
package nodeprom

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/p2pcache/p2pcache/internal/metrics"
	"github.com/p2pcache/p2pcache/node"
)

// NewCollector returns a collector for the p2pcache_* metrics of n, which is usually a
// [*node.Node]. The [reference] lists the metrics. If several nodes share a registry, give each a
// distinct label with [prometheus.WrapRegistererWith].
//
// [reference]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/reference.md
func NewCollector(n interface{ Stats() node.Stats }) prometheus.Collector {
	c := collector{stats: n.Stats, descs: map[*metrics.Desc]*prometheus.Desc{}}
	for _, d := range metrics.All() {
		c.descs[d] = prometheus.NewDesc(d.Name, d.Help, d.Labels, nil)
	}
	return &c
}

// collector turns a snapshot of a node's counters into metrics.
type collector struct {
	stats func() node.Stats
	descs map[*metrics.Desc]*prometheus.Desc
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	metrics.Report(c.stats(), sink{c.descs, out})
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		out <- d
	}
}

// sink sends metrics to out.
type sink struct {
	descs map[*metrics.Desc]*prometheus.Desc
	out   chan<- prometheus.Metric
}

// Counter implements metrics.Sink.
func (s sink) Counter(d *metrics.Desc, value float64, labels ...string) {
	s.out <- prometheus.MustNewConstMetric(s.descs[d], prometheus.CounterValue, value, labels...)
}

// Gauge implements metrics.Sink.
func (s sink) Gauge(d *metrics.Desc, value float64, labels ...string) {
	s.out <- prometheus.MustNewConstMetric(s.descs[d], prometheus.GaugeValue, value, labels...)
}

// Histogram implements metrics.Sink. The buckets of node.Histogram are cumulative and include their
// bounds, like those of Prometheus.
func (s sink) Histogram(d *metrics.Desc, h node.Histogram, labels ...string) {
	buckets := make(map[float64]uint64, len(h.Buckets))
	for _, b := range h.Buckets {
		buckets[b.UpTo.Seconds()] = b.Count
	}
	s.out <- prometheus.MustNewConstHistogram(s.descs[d], h.Count, h.Sum.Seconds(), buckets, labels...)
}
