// Package metrics reads the page /metrics of a node.
package metrics

import (
	"io"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Page has the metrics of a node, by name.
type Page map[string]*dto.MetricFamily

// Parse reads a page in Prometheus' text format.
func Parse(text io.Reader) (Page, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	return parser.TextToMetricFamilies(text)
}

// Sum adds up the series of a counter or gauge that have all of some labels. Labels are names and
// values in turn.
func (p Page) Sum(name string, labels ...string) (sum float64) {
	for _, series := range p[name].GetMetric() {
		have := map[string]string{}
		for _, l := range series.GetLabel() {
			have[l.GetName()] = l.GetValue()
		}
		matches := true
		for i := 0; i < len(labels); i += 2 {
			matches = matches && have[labels[i]] == labels[i+1]
		}
		if matches {
			sum += series.GetCounter().GetValue() + series.GetGauge().GetValue()
		}
	}
	return sum
}
