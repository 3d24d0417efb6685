package main

import (
	"fmt"
	"math"
	"strings"

	"github.com/dustin/go-humanize"
)

// column is a column of a summary.
type column struct {
	title string
	text  func(row []string) string
}

func (c column) titled(title string) column { return column{title, c.text} }

// grid returns a table with some rows. The keys of each row fill the verbs of label.
func grid(title string, rows [][]string, label string, columns ...column) string {
	titles := each(columns, func(c column) string { return c.title })
	return header([]string{title}, titles) + lines(rows, label, columns)
}

// lines is grid without the header.
func lines(rows [][]string, label string, columns []column) (text string) {
	for _, row := range rows {
		cells := each(columns, func(c column) string { return c.text(row) })
		text += line([]string{labelOf(label, row)}, cells)
	}
	return text
}

// labelOf fills the verbs of a label with the keys of a row.
func labelOf(label string, row []string) string {
	keys := make([]any, len(row))
	for i, key := range row {
		keys[i] = key
	}
	return fmt.Sprintf(label, keys...)
}

// medians is a column with the figures of a system.
func medians(t *table, system string, format func(float64) string) column {
	return column{system, func(row []string) string {
		value, ok := t.median(row, system)
		if !ok {
			return unmeasured
		}
		return format(value)
	}}
}

// ratios is a column with the figures of a system, divided by those of another.
func ratios(t *table, system, other string) column {
	return column{other, func(row []string) string {
		ratio, ok := t.ratio(row, system, other)
		if !ok {
			return unmeasured
		}
		return times(ratio)
	}}
}

// throughputs returns a column for each rival, with a system's throughput divided by the rival's.
// The table is in ops/s or in sec/op.
func throughputs(t *table, system string, rivals ...string) (columns []column) {
	for _, rival := range rivals {
		columns = append(columns, column{rival, func(row []string) string {
			if t.unit == "sec/op" {
				return ratios(t, rival, system).text(row)
			}
			return ratios(t, system, fasterVariant(t, row, rival)).text(row)
		}})
	}
	return columns
}

// fasterVariant chooses between a shop with rueidis and the same shop without cached lists. It
// returns any other system as it is.
func fasterVariant(rates *table, row []string, system string) string {
	variant := strings.Replace(system, "rueidis", "rueidis-no-lists", 1)
	rate, _ := rates.median(row, system)
	variantRate, _ := rates.median(row, variant)
	if variantRate > rate {
		return variant
	}
	return system
}

// count rounds as the pages of the benchmarks do, except that 0 means none.
func count(n float64) string {
	if n > 0 {
		n = max(n, 1)
	}
	return humanize.Commaf(math.Round(n))
}

// rounded keeps three significant digits.
func rounded(n float64) string {
	step := max(1, math.Pow(10, math.Floor(math.Log10(n))-2))
	return humanize.Commaf(step * math.Round(n/step))
}

func percent(n float64) string            { return fmt.Sprintf("%.0f %%", n) }
func milliseconds(seconds float64) string { return fmt.Sprintf("%.1f ms", seconds*1e3) }
func nanoseconds(seconds float64) string  { return rounded(seconds*1e9) + " ns" }
