// Command table makes Markdown tables of results in Go's benchmark format, with a column for each
// system. Beside another system's median stands how many times p2pcache's it is.
//
//	table FILE...                    a table for each benchmark and unit
//	table -fill DOCUMENT FILE...     the same, written into a document between its markers
//
// The tables of ring.txt go between <!-- results ring --> and <!-- end -->. A marker may choose
// some of them, and rows of them: <!-- results ring: Ring sec/op members=10|100, Ring B/op -->. In
// a document, a benchmark has one table for all of its units. After <!-- summary ring -->, it gets
// a picture, which is written to images/ring.svg, and a table of ratios to the best other system.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/perf/benchfmt"
	"golang.org/x/perf/benchunit"
)

func main() {
	document := flag.String("fill", "", "write the tables into this `DOCUMENT`")
	flag.Parse()
	if err := run(*document, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "table:", err)
		os.Exit(1)
	}
}

func run(document string, files []string) error {
	var text []byte
	if document != "" {
		var err error
		if text, err = os.ReadFile(document); err != nil {
			return err
		}
	}
	for _, file := range files {
		tables, err := read(file)
		if err != nil {
			return err
		}
		if document == "" {
			for _, t := range tables {
				fmt.Print(markdown([]*table{t}))
			}
			continue
		}
		name := strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
		var unknown error
		text = between(text, "results "+name, func(names string) string {
			chosen, err := choose(tables, names)
			unknown = errors.Join(unknown, err)
			return strings.TrimSuffix(markdown(chosen), "\n")
		})
		if unknown != nil {
			return fmt.Errorf("%s: %w", document, unknown)
		}
		text = between(text, "ratios "+name, func(string) string { return ratios(tables) })
		if bytes.Contains(text, []byte("<!-- summary "+name+" -->")) {
			if text, err = summarize(text, filepath.Dir(document), name, tables); err != nil {
				return err
			}
		}
	}
	if document == "" {
		return nil
	}
	return os.WriteFile(document, text, 0o644)
}

// between replaces what stands between a marker and the next end marker. content gets what the
// marker says after a colon.
func between(text []byte, marker string, content func(chosen string) string) []byte {
	section := regexp.MustCompile(`(?s)(<!-- ` + regexp.QuoteMeta(marker) + `(?:: ([^\n]*))? -->\n).*?(<!-- end -->)`)
	return section.ReplaceAllFunc(text, func(old []byte) []byte {
		parts := section.FindSubmatch(old)
		return slices.Concat(parts[1], []byte(content(string(parts[2]))), parts[3])
	})
}

// choose returns the tables in a list such as "Ring sec/op, Ring B/op", and all if it is empty. A
// name may be followed by the rows to keep, as in "Ring sec/op members=10|100".
func choose(tables []*table, list string) ([]*table, error) {
	if list == "" {
		return tables, nil
	}
	var chosen []*table
	for entry := range strings.SplitSeq(list, ", ") {
		words := strings.Fields(entry)
		i := slices.IndexFunc(tables, func(t *table) bool { return slices.Equal(words[:min(2, len(words))], []string{t.benchmark, t.unit}) })
		if i < 0 {
			return nil, fmt.Errorf("there is no table %q", entry)
		}
		t := tables[i].only(words[2:])
		if len(t.rows) == 0 {
			return nil, fmt.Errorf("there are no rows for %q", entry)
		}
		chosen = append(chosen, t)
	}
	return chosen, nil
}

// baseline is the system that the others are compared with.
const baseline = "p2pcache"

// table has the results of one benchmark in one unit.
type table struct {
	benchmark, unit string
	commit          string   // that was measured; empty if the results do not say
	keys            []string // of the rows, as in size and callers
	rows            [][]string
	systems         []string
	values          map[string][]float64 // of the runs, by row and system
}

// only returns the table with the rows that fit all filters, such as "members=10|100".
func (t *table) only(filters []string) *table {
	chosen := *t
	for _, filter := range filters {
		key, values, _ := strings.Cut(filter, "=")
		column, kept := slices.Index(t.keys, key), strings.Split(values, "|")
		chosen.rows = slices.DeleteFunc(slices.Clone(chosen.rows), func(row []string) bool {
			return column < 0 || !slices.Contains(kept, row[column])
		})
	}
	return &chosen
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
			i := slices.IndexFunc(tables, func(t *table) bool { return t.benchmark == benchmark && t.unit == v.Unit })
			if i < 0 {
				i = len(tables)
				tables = append(tables, &table{
					benchmark: benchmark, unit: v.Unit, commit: result.GetConfig("commit"),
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
	values := slices.Sorted(slices.Values(t.values[cell(row, system)]))
	if len(values) == 0 {
		return 0, false
	}
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2, true
}

// ratio is how many times p2pcache's median a system's is; false if it says nothing.
func (t *table) ratio(row []string, system string) (float64, bool) {
	ours, ok := t.median(row, baseline)
	theirs, there := t.median(row, system)
	return theirs / ours, ok && there && ours > 0 && system != baseline && !strings.HasSuffix(t.unit, "%")
}

func (t *table) text(row []string, system string) string {
	value, ok := t.median(row, system)
	if !ok {
		return "–"
	}
	text := fmt.Sprintf("%.3g", value)
	class, hasExponent := benchunit.ClassOf(t.unit), strings.Contains(text, "e+")
	if strings.HasSuffix(t.unit, "%") {
		text = fmt.Sprintf("%.2f", value)
	} else if class == benchunit.Binary || strings.Contains(t.unit, "sec") || hasExponent {
		text = benchunit.Scale(value, class)
	}
	if ratio, ok := t.ratio(row, system); ok {
		text += " (" + times(ratio) + ")"
	}
	return text
}

// markdown makes a table for each benchmark. If it has several units, a column names them.
func markdown(tables []*table) string {
	var b strings.Builder
	for len(tables) > 0 {
		first := tables[0]
		end := slices.IndexFunc(tables, func(t *table) bool { return t.benchmark != first.benchmark })
		if end < 0 {
			end = len(tables)
		}
		if end == 1 {
			write(&b, first.benchmark+", "+first.unit, first.keys, tables[:1])
		} else {
			write(&b, first.benchmark, append(slices.Clone(first.keys), "unit"), tables[:end])
		}
		tables = tables[end:]
	}
	return b.String()
}

// write writes the tables of one benchmark as one, with the units of a row below each other.
func write(b *strings.Builder, title string, keys []string, units []*table) {
	systems := units[0].systems
	title = "**" + title + "**"
	if commit := units[0].commit; commit != "" {
		title += " at commit " + commit
	}
	fmt.Fprintf(b, "%s\n\n| %s |\n|%s\n", title, strings.Join(slices.Concat(keys, systems), " | "),
		strings.Repeat("---|", len(keys))+strings.Repeat("---:|", len(systems)))
	for _, row := range units[0].rows {
		for _, t := range units {
			cells := slices.Clone(row)
			if len(units) > 1 {
				cells = append(cells, t.unit)
			}
			for _, system := range systems {
				cells = append(cells, t.text(row, system))
			}
			fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
		}
	}
	b.WriteString("\n")
}

// ratios is a table that has, for each benchmark, the least and the greatest ratio of its times
// over all numbers of callers or members.
func ratios(tables []*table) string {
	var b strings.Builder
	var systems []string
	for _, t := range tables {
		for _, system := range t.systems {
			if system != baseline && !slices.Contains(systems, system) {
				systems = append(systems, system)
			}
		}
	}
	fmt.Fprintf(&b, "| | %s |\n|---|%s\n", strings.Join(systems, " | "), strings.Repeat("---:|", len(systems)))
	for _, t := range tables {
		if t.unit != "sec/op" {
			continue
		}
		for _, rows := range t.groups() {
			line := []string{strings.Join(append([]string{t.benchmark}, rows[0][:len(rows[0])-1]...), " ")}
			for _, system := range systems {
				line = append(line, t.span(rows, system))
			}
			fmt.Fprintf(&b, "| %s |\n", strings.Join(line, " | "))
		}
	}
	return b.String()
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

func (t *table) span(rows [][]string, system string) string {
	var all []float64
	for _, row := range rows {
		if ratio, ok := t.ratio(row, system); ok {
			all = append(all, ratio)
		}
	}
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
