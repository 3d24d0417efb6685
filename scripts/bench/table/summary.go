package main

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// measures are the columns of a summary.
var measures = []struct{ unit, title string }{
	{"ops/s", "throughput"}, {"cpu-sec/op", "CPU time"}, {"p99-sec", "p99 latency at a fixed rate"},
}

// lead says how many times as good as the best other system p2pcache is.
type lead struct {
	ratio float64
	over  string // empty if no other system was measured
}

// isYardstick reports whether a system is none that a user could pick. A summary leaves those out.
func isYardstick(system string) bool {
	return isOtherBuild(system) || slices.Contains([]string{"limit", "frames", "map"}, system)
}

// advantage says how many times as good as a system p2pcache is.
func (t *table) advantage(row []string, system string) (float64, bool) {
	ratio, ok := t.ratio(row, system)
	if strings.HasSuffix(t.unit, "/s") { // more is better
		ratio = 1 / ratio
	}
	return ratio, ok
}

// advantages returns the range of p2pcache's advantage over a system in some rows.
func (t *table) advantages(rows [][]string, system string) string {
	var all []float64
	for _, row := range rows {
		if ratio, ok := t.advantage(row, system); ok {
			all = append(all, ratio)
		}
	}
	return span(all)
}

func (t *table) lead(row []string) (least lead) {
	for _, system := range t.systems {
		if isYardstick(system) {
			continue
		}
		ratio, ok := t.advantage(row, system)
		if ok && (least.over == "" || ratio < least.ratio) {
			least = lead{ratio, system}
		}
	}
	return least
}

// leads returns a table with a column for each of the measures. A cell has the range over the last
// key, and the systems that were the best other one in that range.
func leads(columns []*table) string {
	first := columns[0]
	last := len(first.keys) - 1
	titles := slices.Clone(first.keys[:last])
	for _, m := range measures {
		titles = append(titles, m.title)
	}
	text := header(titles, nil)
	for _, rows := range first.groups() {
		text += line(rows[0][:last], each(columns, func(t *table) string { return t.leads(rows) }))
	}
	return text
}

func (t *table) leads(rows [][]string) string {
	var all []float64
	var systems []string
	for _, row := range rows {
		if l := t.lead(row); l.over != "" {
			all, systems = append(all, l.ratio), append(systems, l.over)
		}
	}
	slices.Sort(systems)
	return strings.TrimSpace(span(all) + " " + strings.Join(slices.Compact(systems), ", "))
}

// rivals returns the other systems of some tables that a user could pick.
func rivals(tables ...*table) []string {
	var systems []string
	for _, t := range tables {
		for _, s := range t.systems {
			if s != baseline && !isYardstick(s) && !slices.Contains(systems, s) {
				systems = append(systems, s)
			}
		}
	}
	return systems
}

// ratios returns a table of p2pcache's advantages. A cell has the range over the last key.
func ratios(tables ...*table) string {
	systems := rivals(tables...)
	text := header([]string{"benchmark"}, systems)
	for _, t := range tables {
		for _, rows := range t.groups() {
			name := strings.Join(append([]string{t.benchmark}, rows[0][:len(t.keys)-1]...), " ")
			text += line([]string{name}, each(systems, func(s string) string { return t.advantages(rows, s) }))
		}
	}
	return text
}

// shop returns a table that has the stale reads of each system beside p2pcache's advantage over it.
// It leaves out the systems that againstRueidis compares.
func shop(rates, old *table) string {
	others := slices.DeleteFunc(rivals(rates), func(s string) bool { return s == sharedShop || isRueidis(s) })
	systems := append([]string{baseline}, others...)
	text := header(append(slices.Clone(rates.keys), "figure"), systems)
	for _, row := range rates.rows {
		text += line(append(slices.Clone(row), "p2pcache's relative throughput"), each(systems, func(s string) string {
			return rates.advantages([][]string{row}, s)
		}))
		text += line(append(slices.Clone(row), "stale reads per million"), each(systems, func(s string) string {
			return old.staleReads(row, s)
		}))
	}
	return text
}

// staleReads rounds up, so that 0 means none.
func (t *table) staleReads(row []string, system string) string {
	reads, ok := t.median(row, system)
	if !ok {
		return "–"
	}
	return fmt.Sprintf("%.0f", math.Ceil(reads))
}

// These are the picture's dimensions, in pixels.
const (
	labelWidth, columnWidth = 130, 240
	headHeight, lineHeight  = 66, 18
	doubling                = 36 // the length of a bar for a ratio of 2
	longestBar              = 3 * doubling
)

// The picture has its own background, because a page's theme may differ from the system's.
const style = `<style>
text { font: 12px sans-serif; fill: #1f2328 } .title { font-weight: bold } .middle { text-anchor: middle } .end { text-anchor: end }
.page { fill: #fff } .better { fill: #0969da } .worse { fill: #d1600a } .tie { fill: #8c959f }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .page { fill: #0d1117 } .better { fill: #4493f8 } .worse { fill: #f0883e } }
</style>
`

// picture returns an SVG with a bar for each row of each column.
func picture(columns []*table) string {
	var b strings.Builder
	label := func(x, y int, class, text string) {
		fmt.Fprintf(&b, "<text x=\"%d\" y=\"%d\" class=%q>%s</text>\n", x, y, class, html.EscapeString(text))
	}
	axis := func(column int) int { return labelWidth + column*columnWidth + columnWidth/2 }
	label(12, 22, "", "p2pcache against the best other system. Right: p2pcache is better. Left: it is worse. "+
		"The scale is logarithmic, and ends at 8×.")
	for i, m := range measures {
		label(axis(i), 50, "title middle", m.title)
	}
	first, y := columns[0], headHeight
	last := len(first.keys) - 1
	for _, rows := range first.groups() {
		var setting []string
		for i, key := range first.keys[:last] {
			setting = append(setting, key+" "+rows[0][i])
		}
		label(12, y+6, "title", strings.Join(setting, ", "))
		for _, row := range rows {
			y += lineHeight
			label(12, y+6, "", first.keys[last]+" "+row[last])
			for i, t := range columns {
				l := t.lead(row)
				if l.over == "" {
					continue
				}
				length := max(1, min(longestBar, int(doubling*math.Abs(math.Log2(l.ratio)))))
				left, textX, anchor := axis(i), axis(i)-5, "end"
				if l.ratio < 1 {
					left, textX, anchor = axis(i)-length, axis(i)+5, ""
				}
				fmt.Fprintf(&b, "<rect x=\"%d\" y=\"%d\" width=\"%d\" height=\"13\" class=%q/>\n", left, y-5, length, l.verdict())
				label(textX, y+6, anchor, times(l.ratio))
			}
		}
		y += lineHeight + 8
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d">
%[3]s<rect width="100%%" height="100%%" class="page"/>
%[4]s</svg>
`, labelWidth+len(columns)*columnWidth, y, style, &b)
}

func (l lead) verdict() string {
	switch {
	case l.ratio < 0.9:
		return "worse"
	case l.ratio > 1.1:
		return "better"
	}
	return "tie"
}
