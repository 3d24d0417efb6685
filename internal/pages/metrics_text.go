package pages

import (
	"bufio"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/metrics"
	"github.com/p2pcache/p2pcache/node"
)

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

// textSink writes each series in Prometheus' text format as it arrives. The series of a metric must
// arrive together. After a write error it does nothing, and out's Flush returns the error.
type textSink struct {
	out    *bufio.Writer
	failed bool

	desc   *metrics.Desc // of the current metric
	order  []int         // indices in desc.Labels, sorted by name
	labels []byte        // of the current series, without braces
	line   []byte

	bounds map[time.Duration]string // labels of buckets, which all histograms repeat
}

func newTextSink(out *bufio.Writer) *textSink {
	return &textSink{out: out, bounds: map[time.Duration]string{}}
}

// Counter implements metrics.Sink.
func (s *textSink) Counter(d *metrics.Desc, value float64, labels ...string) {
	if !s.failed {
		s.beginSeries(d, "counter", labels)
		s.writeSample("", "", value)
	}
}

// Gauge implements metrics.Sink.
func (s *textSink) Gauge(d *metrics.Desc, value float64, labels ...string) {
	if !s.failed {
		s.beginSeries(d, "gauge", labels)
		s.writeSample("", "", value)
	}
}

// Histogram implements metrics.Sink.
func (s *textSink) Histogram(d *metrics.Desc, h node.Histogram, labels ...string) {
	if s.failed {
		return
	}
	s.beginSeries(d, "histogram", labels)
	for _, b := range h.Buckets {
		s.writeSample("_bucket", s.boundLabel(b.UpTo), float64(b.Count))
	}
	s.writeSample("_bucket", `le="+Inf"`, float64(h.Count))
	s.writeSample("_sum", "", h.Sum.Seconds())
	s.writeSample("_count", "", float64(h.Count))
}

func (s *textSink) boundLabel(upTo time.Duration) string {
	label, ok := s.bounds[upTo]
	if !ok {
		label = `le="` + strconv.FormatFloat(upTo.Seconds(), 'g', -1, 64) + `"`
		s.bounds[upTo] = label
	}
	return label
}

// beginMetric sorts the labels as Prometheus' client does, because scripts match whole lines.
func (s *textSink) beginMetric(d *metrics.Desc, kind string) {
	s.desc, s.order = d, s.order[:0]
	for i := range d.Labels {
		s.order = append(s.order, i)
	}
	slices.SortFunc(s.order, func(a, b int) int { return cmp.Compare(d.Labels[a], d.Labels[b]) })
	s.write([]byte("# HELP " + d.Name + " " + helpEscaper.Replace(d.Help) + "\n"))
	s.write([]byte("# TYPE " + d.Name + " " + kind + "\n"))
}

func (s *textSink) beginSeries(d *metrics.Desc, kind string, labels []string) {
	if d != s.desc {
		s.beginMetric(d, kind)
	}
	text := s.labels[:0]
	for _, i := range s.order {
		if len(text) > 0 {
			text = append(text, ',')
		}
		text = append(text, d.Labels[i]...)
		text = append(text, `="`...)
		text = append(text, labelEscaper.Replace(labels[i])...)
		text = append(text, '"')
	}
	s.labels = text
}

// writeSample writes a line of the current series. bound is the label of a bucket, or empty.
func (s *textSink) writeSample(suffix, bound string, value float64) {
	line := append(s.line[:0], s.desc.Name...)
	line = append(line, suffix...)
	if len(s.labels) > 0 || bound != "" {
		line = append(line, '{')
		line = append(line, s.labels...)
		if len(s.labels) > 0 && bound != "" {
			line = append(line, ',')
		}
		line = append(line, bound...)
		line = append(line, '}')
	}
	line = append(line, ' ')
	line = strconv.AppendFloat(line, value, 'g', -1, 64)
	s.line = append(line, '\n')
	s.write(s.line)
}

func (s *textSink) write(text []byte) {
	if _, err := s.out.Write(text); err != nil {
		s.failed = true
	}
}
