// Command table makes Markdown tables of results in Go's benchmark format, with a column for each
// system. Beside another system's median stands p2pcache's figure divided by it.
//
//	table FILE...      prints a table for each benchmark and unit
//	table -docs DIR    writes the pages that follow from the results in DIR/benchmarks/*.txt
//
// With -docs, each NAME.txt gets a NAME.md, which begins with about/NAME.txt of this package. The
// summaries go between the markers of DIR/benchmarks.md and of the README.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/perf/benchfmt"
	"golang.org/x/perf/benchunit"
)

func main() {
	docs := flag.String("docs", "", "write the pages of the results in `DIR`/benchmarks")
	flag.Parse()
	if err := run(*docs, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "table:", err)
		os.Exit(1)
	}
}

func run(docs string, files []string) error {
	for _, file := range files {
		tables, err := read(file)
		if err != nil {
			return err
		}
		fmt.Println(markdown(tables))
	}
	if docs == "" {
		return nil
	}
	return writeDocs(docs)
}

// p2pcache is the system that the others are compared with.
const p2pcache = "p2pcache"

// unmeasured stands in a cell that has no figure.
const unmeasured = "–"

// table has the results of one benchmark in one unit.
type table struct {
	benchmark, unit string
	commit, cpu     string   // of the measurement; empty if the results do not say
	keys            []string // of the rows, as in size and callers
	rows            [][]string
	systems         []string
	values          map[string][]float64 // of the runs, by row and system
}

func cell(row []string, system string) string {
	return strings.Join(append(slices.Clone(row), system), "/")
}

// read reads the results of a file, in the order in which they stand there.
func read(file string) ([]*table, error) {
	in, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	var tables []*table
	results := benchfmt.NewReader(in, file)
	for results.Scan() {
		result, ok := results.Result().(*benchfmt.Result)
		if !ok {
			continue // a unit, or a line such as PASS
		}
		benchmark, keys, row, system := parse(result.Name)
		for _, v := range result.Values {
			v.Value, v.Unit = benchunit.Tidy(v.Value, v.Unit) // the reader leaves the unit of a zero
			i := slices.IndexFunc(tables, func(t *table) bool { return t.benchmark == benchmark && t.unit == v.Unit })
			if i < 0 {
				i = len(tables)
				tables = append(tables, &table{
					benchmark: benchmark, unit: v.Unit, commit: result.GetConfig("commit"),
					cpu:  result.GetConfig("cpu"),
					keys: keys, values: make(map[string][]float64),
				})
			}
			tables[i].add(row, system, v.Value)
		}
	}
	return tables, results.Err()
}

// parse splits a name such as Get/size=100B/peer=rueidis/callers=4-2.
func parse(name benchfmt.Name) (benchmark string, keys, row []string, system string) {
	base, parts := name.Parts()
	for _, part := range parts {
		key, value, ok := strings.Cut(strings.TrimPrefix(string(part), "/"), "=")
		switch {
		case key == "peer":
			system = value
		case ok:
			keys, row = append(keys, key), append(row, value)
		}
	}
	return string(base), keys, row, system
}

func (t *table) add(row []string, system string, value float64) {
	if !slices.ContainsFunc(t.rows, func(r []string) bool { return slices.Equal(r, row) }) {
		t.rows = append(t.rows, row)
	}
	if !slices.Contains(t.systems, system) {
		t.systems = append(t.systems, system)
	}
	at := cell(row, system)
	t.values[at] = append(t.values[at], value)
}

// median returns the median of a cell's runs; false if there was none.
func (t *table) median(row []string, system string) (float64, bool) {
	values := t.values[cell(row, system)]
	if len(values) == 0 {
		return 0, false
	}
	return median(values), true
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// ratio divides the figure of one system by that of another. It returns the median of the rounds'
// ratios, because the machine's speed varies more between rounds than within one. It returns false
// if a round has no ratio.
func (t *table) ratio(row []string, system, other string) (float64, bool) {
	dividends := t.values[cell(row, system)]
	divisors := t.values[cell(row, other)]
	if len(divisors) == 0 || len(dividends) != len(divisors) || slices.Contains(divisors, 0) {
		return 0, false
	}
	ratios := make([]float64, len(divisors))
	for round := range ratios {
		ratios[round] = dividends[round] / divisors[round]
	}
	return median(ratios), true
}

func (t *table) text(row []string, system string) string {
	value, ok := t.median(row, system)
	if !ok {
		return unmeasured
	}
	ratio, _ := t.ratio(row, p2pcache, system)
	if ratio == 0 || system == p2pcache || strings.HasSuffix(t.unit, "%") {
		return t.format(value)
	}
	return t.format(value) + " (" + times(ratio) + ")"
}

func (t *table) direction() string {
	gains := []string{"hits-%", "bytes-hit-%", "local-%", "served-%", "syncs"}
	if strings.HasSuffix(t.unit, "/s") || slices.Contains(gains, t.unit) {
		return "Higher is better."
	}
	return "Lower is better."
}

func (t *table) format(value float64) string {
	text := fmt.Sprintf("%.3g", value)
	class, hasExponent := benchunit.ClassOf(t.unit), strings.Contains(text, "e+")
	if strings.HasSuffix(t.unit, "%") {
		text = fmt.Sprintf("%.2f", value)
	} else if class == benchunit.Binary || strings.Contains(t.unit, "sec") || hasExponent {
		text = benchunit.Scale(value, class)
	}
	return text
}

// markdown returns the tables, each below a heading.
func markdown(tables []*table) string {
	var sections []string
	for _, t := range tables {
		sections = append(sections, fmt.Sprintf("### %s, %s\n\n%s\n\n%s", t.benchmark, t.unit, t.direction(), t.grid()))
	}
	return strings.Join(sections, "\n")
}

func (t *table) grid() string {
	text := header(t.keys, t.systems)
	for _, row := range t.rows {
		text += line(row, each(t.systems, func(system string) string { return t.text(row, system) }))
	}
	return text
}

// header begins a table. The columns of figures are aligned to the right.
func header(labels, figures []string) string {
	rule := strings.Repeat("---|", len(labels)) + strings.Repeat("---:|", len(figures))
	return line(labels, figures) + "|" + rule + "\n"
}

func line(labels, figures []string) string {
	return "| " + strings.Join(slices.Concat(labels, figures), " | ") + " |\n"
}

func each[T any](columns []T, text func(T) string) []string {
	cells := make([]string, len(columns))
	for i, column := range columns {
		cells[i] = text(column)
	}
	return cells
}

func times(ratio float64) string {
	switch {
	case ratio < 0.1:
		return fmt.Sprintf("%.2g×", ratio)
	case ratio < 10:
		return fmt.Sprintf("%.2f×", ratio)
	}
	return fmt.Sprintf("%.0f×", ratio)
}
