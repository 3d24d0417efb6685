package main

import (
	"fmt"
	"html"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// measures are the columns of a summary.
var measures = []struct{ unit, title string }{
	{"ops/s", "operations a second"}, {"cpu-sec/op", "processor time"}, {"p99-sec", "p99 at a fixed rate"},
}

// lead says how many times as good as the best other system p2pcache is.
type lead struct {
	ratio float64
	over  string // empty if no other system was measured
}

// yardsticks are no systems that a user could pick, so a summary leaves them out.
var yardsticks = []string{"limit", "baseline"}

func (t *table) lead(row []string) (least lead) {
	for _, system := range t.systems {
		if slices.Contains(yardsticks, system) {
			continue
		}
		ratio, ok := t.ratio(row, system)
		if strings.HasSuffix(t.unit, "/s") { // more is better
			ratio = 1 / ratio
		}
		if ok && (least.over == "" || ratio < least.ratio) {
			least = lead{ratio, system}
		}
	}
	return least
}

// summarize fills the summary in a document, and writes its picture below the document's directory.
func summarize(text []byte, dir, name string, tables []*table) ([]byte, error) {
	var columns []*table
	for _, m := range measures {
		i := slices.IndexFunc(tables, func(t *table) bool { return t.unit == m.unit })
		if i < 0 {
			return nil, fmt.Errorf("%s has no results in %s", name, m.unit)
		}
		columns = append(columns, tables[i])
	}
	image := "images/" + name + ".svg"
	text = between(text, "summary "+name, func(string) string {
		return fmt.Sprintf("![The ratios of the table below, as bars](%s)\n\n%s", image, leads(columns))
	})
	return text, os.WriteFile(filepath.Join(dir, image), []byte(picture(columns)), 0o644)
}

// leads returns a table with a column for each of the measures.
func leads(columns []*table) string {
	var b strings.Builder
	first := columns[0]
	if first.commit != "" {
		fmt.Fprintf(&b, "**%s** at commit %s\n\n", first.benchmark, first.commit)
	}
	titles := slices.Clone(first.keys)
	for _, m := range measures {
		titles = append(titles, m.title)
	}
	fmt.Fprintf(&b, "| %s |\n|%s\n", strings.Join(titles, " | "), strings.Repeat("---|", len(titles)))
	for _, row := range first.rows {
		cells := slices.Clone(row)
		for _, t := range columns {
			text := "–"
			if l := t.lead(row); l.over != "" {
				text = times(l.ratio) + " " + l.over
			}
			cells = append(cells, text)
		}
		fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | "))
	}
	return b.String()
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

// picture returns an SVG with a bar for each cell of leads.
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
