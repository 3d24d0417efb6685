// Command table makes Markdown tables of results in Go's benchmark format, with a column for each
// system. Beside another system's median stands how many times p2pcache's it is.
//
//	table FILE...      prints a table for each benchmark and unit
//	table -docs DIR    writes the pages that follow from the results in DIR/benchmarks/*.txt
//
// With -docs, each NAME.txt gets a NAME.md, which begins with about/NAME.txt of this package. The
// ratios go between the markers of DIR/benchmarks.md, and their picture to DIR/images.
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
		fmt.Println(markdown(tables) + rueidisSection(tables))
	}
	if docs == "" {
		return nil
	}
	return writeDocs(docs)
}

// baseline is the system that the others are compared with.
const baseline = "p2pcache"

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
		case key == "round": // rounds in one process need distinct names, but share a cell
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

func (t *table) addAll(other *table) {
	for _, row := range other.rows {
		for _, system := range other.systems {
			for _, value := range other.values[cell(row, system)] {
				t.add(row, system, value)
			}
		}
	}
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

// ratio is how many times p2pcache's figure a system's is; false if it says nothing. It is the
// median of roundRatios if there are any, and otherwise the ratio of the medians.
func (t *table) ratio(row []string, system string) (float64, bool) {
	ours, ok := t.median(row, baseline)
	theirs, there := t.median(row, system)
	if !ok || !there || ours <= 0 || system == baseline || strings.HasSuffix(t.unit, "%") {
		return 0, false
	}
	if ratios := t.roundRatios(row, system); ratios != nil {
		return median(ratios), true
	}
	return theirs / ours, true
}

// comparesRounds reports whether the table compares the systems round by round, and shows the
// range. The rounds of Production differ by design. Two builds differ only a little, and so does
// one build with and without encryption, or a blog that only writes with and without a cache.
func (t *table) comparesRounds() bool {
	byRound := []string{"Production", "EncryptedGet", "EncryptedShop", "Blog", "DelayedBlog"}
	return slices.Contains(byRound, t.benchmark) || slices.ContainsFunc(t.systems, isOtherBuild)
}

// isOtherBuild reports whether a system was added by --baseline.
func isOtherBuild(system string) bool { return strings.HasPrefix(system, "baseline") }

// roundRatios returns a system's ratio to p2pcache in each round, or nil if the table does not
// compare rounds or a round has no ratio.
func (t *table) roundRatios(row []string, system string) (ratios []float64) {
	ours := t.values[cell(row, baseline)]
	theirs := t.values[cell(row, system)]
	if !t.comparesRounds() || len(ours) != len(theirs) || slices.Contains(ours, 0) {
		return nil
	}
	for round := range ours {
		ratios = append(ratios, theirs[round]/ours[round])
	}
	return ratios
}

func (t *table) text(row []string, system string) string {
	value, ok := t.median(row, system)
	if !ok {
		return "–"
	}
	text := t.format(value)
	ratio, hasRatio := t.ratio(row, system)
	if hasRatio {
		text += " (" + times(ratio) + ")"
	}
	values := t.values[cell(row, system)]
	if !t.comparesRounds() || len(values) == 1 {
		return text
	}
	if ratios := t.roundRatios(row, system); hasRatio && ratios != nil {
		return text + " [" + span(ratios) + "]"
	}
	return text + " [" + t.format(slices.Min(values)) + "–" + t.format(slices.Max(values)) + "]"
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
		sections = append(sections, fmt.Sprintf("### %s, %s\n\n%s", t.benchmark, t.unit, t.grid()))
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

// groups are the rows that differ in their last key alone.
func (t *table) groups() (groups [][][]string) {
	for _, row := range t.rows {
		first := row[:len(row)-1]
		i := slices.IndexFunc(groups, func(g [][]string) bool { return slices.Equal(g[0][:len(first)], first) })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], row)
	}
	return groups
}

// span returns the range of some ratios.
func span(all []float64) string {
	if len(all) == 0 {
		return "–"
	}
	least, greatest := times(slices.Min(all)), times(slices.Max(all))
	if least == greatest {
		return least
	}
	return strings.TrimSuffix(least, "×") + "–" + greatest
}

func times(ratio float64) string {
	switch {
	case ratio < 1.195: // a second digit tells who is faster
		return fmt.Sprintf("%.2f×", ratio)
	case ratio < 9.95:
		return fmt.Sprintf("%.1f×", ratio)
	}
	return fmt.Sprintf("%.0f×", ratio)
}
