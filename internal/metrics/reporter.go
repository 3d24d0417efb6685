package metrics

import (
	"strings"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/node"
)

// reporter sends series to out, each at most once. Prometheus rejects a scrape that repeats one.
type reporter struct {
	out    Sink
	labels []string // of the current series
	seen   map[series]bool

	// distinctInput is true while the caller passes no series twice. Only replaced bytes can then
	// cause a duplicate, so seen need not grow with the number of groups.
	distinctInput bool

	omitsEmpty bool // histograms without observations are left out: see manyGroups
}

// series identifies a series by its metric and its joined labels.
type series struct {
	desc   *Desc
	labels string
}

// begin sets m.labels, and reports whether the series is new. It replaces bytes that Prometheus
// refuses, because the name of a member or a group may contain any.
func (m *reporter) begin(d *Desc, labels []string) bool {
	mayRepeat := !m.distinctInput
	m.labels = m.labels[:0]
	for _, label := range labels {
		if strings.ContainsRune(label, utf8.RuneError) { // also finds invalid bytes
			label, mayRepeat = valid(label), true
		}
		m.labels = append(m.labels, label)
	}
	if !mayRepeat {
		return true
	}
	id := series{d, strings.Join(m.labels, "\xff")}
	isNew := !m.seen[id]
	m.seen[id] = true
	return isNew
}

func valid(label string) string { return strings.ToValidUTF8(label, "\uFFFD") }

func (m *reporter) counter(d *Desc, n uint64, labels ...string) {
	m.floatCounter(d, float64(n), labels...)
}

func (m *reporter) floatCounter(d *Desc, v float64, labels ...string) {
	if m.begin(d, labels) {
		m.out.Counter(d, v, m.labels...)
	}
}

func (m *reporter) gauge(d *Desc, v float64, labels ...string) {
	if m.begin(d, labels) {
		m.out.Gauge(d, v, m.labels...)
	}
}

func (m *reporter) flag(d *Desc, on bool, labels ...string) {
	if on {
		m.gauge(d, 1, labels...)
	} else {
		m.gauge(d, 0, labels...)
	}
}

func (m *reporter) histogram(d *Desc, h node.Histogram, labels ...string) {
	if h.Count == 0 && m.omitsEmpty {
		return
	}
	if m.begin(d, labels) {
		m.out.Histogram(d, h, m.labels...)
	}
}
