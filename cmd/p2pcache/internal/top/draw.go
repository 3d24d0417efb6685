package top

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/x/ansi"
	"github.com/dustin/go-humanize"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/figure"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/summary"
	"github.com/p2pcache/p2pcache/internal/pages"
)

// Text styles. The terminal library removes those that the terminal does not support or NO_COLOR
// forbids.
var (
	bold   = ansi.Style{}.Bold()
	faint  = ansi.Style{}.Faint()
	good   = ansi.Style{}.ForegroundColor(ansi.Green)
	bad    = ansi.Style{}.ForegroundColor(ansi.BrightRed).Bold()
	warn   = ansi.Style{}.ForegroundColor(ansi.Yellow)
	accent = ansi.Style{}.ForegroundColor(ansi.BrightBlue)
)

// column is a column in the table of members.
type column struct {
	title string
	width int // negative if the column is aligned to the left
	cell  func(summary.Line) string
	extra bool // left out where not all columns fit
}

var allColumns = [...]column{
	{"MEMBER", -19, func(l summary.Line) string { return l.Member }, false},
	{"STATE", -9, func(l summary.Line) string { return l.State }, false},
	{"SHARE", 7, func(l summary.Line) string { return figure.Percent(l.Share) }, true},
	{"GETS/S", 7, func(l summary.Line) string { return rate(l.Gets) }, false},
	{"HITS", 6, func(l summary.Line) string { return figure.Percent(l.HitRatio) }, false},
	{"FAILED/S", 8, func(l summary.Line) string { return rate(l.FailedGets) }, false},
	{"SERVED/S", 10, func(l summary.Line) string { return rate(l.Served) }, true},
	{"LOADS/S", 7, func(l summary.Line) string { return rate(l.Loads) }, false},
	{"ERRORS/S", 8, func(l summary.Line) string { return rate(l.Errors) }, false},
	{"P50", 8, func(l summary.Line) string { return figure.Time(l.P50) }, true},
	{"P99", 8, func(l summary.Line) string { return figure.Time(l.P99) }, false},
	{"HELD", 9, func(l summary.Line) string { return humanize.IBytes(uint64(l.Bytes)) }, true},
	{"MEMORY", 9, func(l summary.Line) string { return humanize.IBytes(l.Memory) }, true},
}

// draw returns the text of the screen.
func (m Model) draw() string {
	members, all := m.rates()
	var b strings.Builder
	line := func(text string) { b.WriteString(ansi.Truncate(text, m.width, "…") + "\n") }
	line(m.title())
	line(m.status())
	line(headline(all, len(members)))
	line(accent.Styled(sparkline(m.history, m.width)))
	line("")
	columns := fitting(m.width)
	line(faint.Styled(titles(columns)))
	lost := m.now.Lost[:min(len(m.now.Lost), maxLost)]
	rows := max(1, m.height-11-len(lost))
	for i, l := range members {
		if i == rows && len(members) > rows {
			line(faint.Styled(fmt.Sprintf("… and %d more", len(members)-rows)))
			break
		}
		line(row(columns, l))
	}
	for _, l := range lost {
		line(pad(sanitize.Line(l.Name), columns[0].width) + " " + bad.Styled("lost "+figure.Age(l.Since)+" ago: "+sanitize.Line(l.Reason)))
	}
	line("")
	for _, e := range lastEvents(m.now.Events, m.height-8-len(lost)-min(len(members), rows)) {
		line(event(e))
	}
	b.WriteString(faint.Styled("q quit   p pause   g next group"))
	return b.String()
}

// rates returns the lines of the members, and that of the cluster. Rates need two looks. Until
// then they are NaN, because the summary has the totals since the start in their place.
func (m Model) rates() (members []summary.Line, all summary.Line) {
	members, all = summary.Of(m.now, m.before, m.cfg.Group)
	if m.before != nil {
		return members, all
	}
	unknown := func(l *summary.Line) {
		l.Gets, l.Served, l.Loads, l.Errors = math.NaN(), math.NaN(), math.NaN(), math.NaN()
		l.FailedGets = math.NaN()
	}
	for i := range members {
		unknown(&members[i])
	}
	unknown(&all)
	return members, all
}

func (m Model) title() string {
	name := func(name string) string { return shorten(sanitize.Line(name), m.width/4) }
	group := "all groups"
	if m.cfg.Group != "" {
		group = "group " + name(m.cfg.Group)
	}
	return bold.Styled("p2pcache") + faint.Styled(fmt.Sprintf("  via %s · %s · every %v", name(m.now.Self), group, m.cfg.Interval))
}

// status says why the screen is not current. It has its own line, so that no name can push it out.
func (m Model) status() string {
	switch {
	case m.err != nil:
		return bad.Styled("refresh failed: " + sanitize.Line(m.err.Error()))
	case m.paused:
		return warn.Styled("paused")
	}
	return ""
}

func headline(all summary.Line, members int) string {
	part := func(value, what string) string { return bold.Styled(value) + " " + faint.Styled(what) + "    " }
	return part(rate(all.Gets), "gets/s") + part(figure.Percent(all.HitRatio), "hit ratio") + part(rate(all.Loads), "loads/s") +
		part(figure.Time(all.P50), "median") + part(figure.Time(all.P99), "p99") + part(humanize.IBytes(uint64(all.Bytes)), "cached") +
		part(fmt.Sprint(members), "members")
}

// sparkline draws as many of the last values as fit into width.
func sparkline(values []float64, width int) string {
	const steps = "▁▂▃▄▅▆▇█"
	levels := []rune(steps)
	values = values[max(0, len(values)-width):]
	most := 1e-9
	for _, v := range values {
		most = max(most, v)
	}
	var b strings.Builder
	for _, v := range values {
		b.WriteRune(levels[int(v/most*float64(len(levels)-1)+0.5)])
	}
	return b.String()
}

// maxLost limits how many lost members are shown.
const maxLost = 3

// fitting returns the columns that fit into width: all, or those that are not extra.
func fitting(width int) []column {
	all := len(allColumns) - 1 // spaces between them
	for _, c := range allColumns {
		all += max(c.width, -c.width)
	}
	if all <= width {
		return allColumns[:]
	}
	return slices.DeleteFunc(slices.Clone(allColumns[:]), func(c column) bool { return c.extra })
}

func titles(columns []column) string {
	cells := make([]string, len(columns))
	for i, c := range columns {
		cells[i] = pad(c.title, c.width)
	}
	return strings.Join(cells, " ")
}

func row(columns []column, l summary.Line) string {
	cells := make([]string, len(columns))
	for i, c := range columns {
		cells[i] = pad(sanitize.Line(c.cell(l)), c.width)
		if c.title == "STATE" {
			cells[i] = stateStyle(l.State).Styled(cells[i])
		}
		if (c.title == "ERRORS/S" && l.Errors > 0) || (c.title == "FAILED/S" && l.FailedGets > 0) {
			cells[i] = bad.Styled(cells[i])
		}
	}
	return strings.Join(cells, " ")
}

func stateStyle(state string) ansi.Style {
	switch state {
	case "serving":
		return good
	case "silent":
		return bad
	}
	return warn
}

// pad truncates or pads text to the width of its column.
func pad(text string, width int) string {
	left := width < 0
	if left {
		width = -width
	}
	text = shorten(text, width)
	space := strings.Repeat(" ", width-ansi.StringWidth(text))
	if left {
		return text + space
	}
	return space + text
}

// shorten leaves out the middle of a text that is too wide. The names of pods differ at their ends.
func shorten(text string, width int) string {
	whole := ansi.StringWidth(text)
	if whole <= width {
		return text
	}
	tail := ansi.TruncateLeft(text, whole-width/2+1, "") // a wide character at the cut stays
	return ansi.Truncate(text, width-ansi.StringWidth(tail), "…") + tail
}

// lastEvents returns the newest events that fit on the screen, the newest first.
func lastEvents(events []pages.Event, room int) []pages.Event {
	var last []pages.Event
	for i := len(events) - 1; i >= 0 && len(last) < min(max(room-3, 0), 6); i-- {
		last = append(last, events[i])
	}
	return last
}

func event(e pages.Event) string {
	style := warn
	switch e.Kind {
	case "joined":
		style = good
	case "lost":
		style = bad
	}
	at := time.UnixMilli(e.UnixMilli).Format(time.TimeOnly)
	return faint.Styled(at) + "  " + style.Styled(pad(sanitize.Line(e.Kind), -9)) + sanitize.Line(e.Member)
}

func rate(n float64) string {
	switch {
	case math.IsNaN(n):
		return "-"
	case n >= 1e6:
		return fmt.Sprintf("%.2fM", n/1e6)
	case n >= 1e4:
		return fmt.Sprintf("%.1fk", n/1e3)
	case n >= 100 || n == 0:
		return humanize.Comma(int64(n + 0.5))
	case n < 0.1:
		return fmt.Sprintf("%.1g", n)
	}
	return fmt.Sprintf("%.1f", n)
}
