package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

const results = `goos: linux
BenchmarkGet/size=100B/peer=p2pcache/callers=1-2     100  40.0 ns/op
BenchmarkGet/size=100B/peer=rueidis/callers=1-2      100  80.0 ns/op
BenchmarkGet/size=100B/peer=p2pcache/callers=4-2     100  10.0 ns/op
BenchmarkGet/size=100B/peer=rueidis/callers=4-2      100  30.0 ns/op
BenchmarkGet/size=100B/peer=rueidis/callers=4-2      100  50.0 ns/op
BenchmarkHits/trace=a/peer=p2pcache-2                  1  45.678 hits-%
BenchmarkMembers/members=3/peer=p2pcache-2             1  31457280 B
BenchmarkStream/callers=2/peer=p2pcache-2              1  1610612736 stream-B/s
commit: 1f4231c
BenchmarkWrites/members=3/peer=p2pcache-2              1  57000 sets/s
PASS
`

func TestTables(t *testing.T) {
	file := filepath.Join(t.TempDir(), "local.txt")
	if err := os.WriteFile(file, []byte(results), 0o600); err != nil {
		t.Fatal(err)
	}
	tables, err := read(file)
	if err != nil {
		t.Fatal(err)
	}
	text := markdown(tables) + ratios(tables)
	for _, want := range []string{
		"| size | callers | p2pcache | rueidis |\n|---|---|---:|---:|\n| 100B | 1 | 40.00n | 80.00n (2.0×) |\n| 100B | 4 | 10.00n | 40.00n (4.0×) |\n",
		"| a | 45.68 |\n", "| Get 100B | 2.0–4.0× |\n", "| 3 | 30.00Mi |\n", "| 2 | 1.500Gi |\n",
		"**Get, sec/op**\n", "**Writes, sets/s** at commit 1f4231c\n", "| 3 | 57.00k |\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
}

func TestADocumentIsFilledBetweenItsMarkers(t *testing.T) {
	const text = "before\n<!-- results local%s -->\n%s<!-- end -->\nafter\n<!-- results remote -->\nkept\n<!-- end -->\n"
	for _, chosen := range []string{"", ": Get sec/op, Get B/op"} {
		got := between(fmt.Appendf(nil, text, chosen, "old\n"), "results local", func(list string) string { return "new $1 " + list + "\n" })
		want := fmt.Sprintf(text, chosen, "new $1 "+strings.TrimPrefix(chosen, ": ")+"\n")
		if string(got) != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

func TestABenchmarkHasOneTableForItsUnits(t *testing.T) {
	of := func(unit string) *table {
		return &table{benchmark: "Get", unit: unit, keys: []string{"size"}, values: make(map[string][]float64)}
	}
	hits, misses := of("hits"), of("misses")
	for _, size := range []string{"1", "2"} {
		hits.add([]string{size}, "p2pcache", 7)
		misses.add([]string{size}, "p2pcache", 3)
	}
	const want = "**Get**\n\n| size | unit | p2pcache |\n|---|---|---:|\n" +
		"| 1 | hits | 7 |\n| 1 | misses | 3 |\n| 2 | hits | 7 |\n| 2 | misses | 3 |\n\n"
	if got := markdown([]*table{hits, misses}); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestAMarkerChoosesRows(t *testing.T) {
	all := &table{benchmark: "Get", unit: "sec/op", keys: []string{"size", "callers"}, values: make(map[string][]float64)}
	for _, row := range [][]string{{"1KiB", "1"}, {"1KiB", "4"}, {"1KiB", "16"}, {"1MiB", "1"}} {
		all.add(row, "p2pcache", 1)
	}
	chosen, err := choose([]*table{all}, "Get sec/op size=1KiB callers=1|16")
	if err != nil {
		t.Fatal(err)
	}
	if want := [][]string{{"1KiB", "1"}, {"1KiB", "16"}}; !reflect.DeepEqual(chosen[0].rows, want) || len(all.rows) != 4 {
		t.Errorf("rows %q of %q, want %q", chosen[0].rows, all.rows, want)
	}
	for _, wrong := range []string{"Get sec/op size=2KiB", "Get sec/op bytes=1", "Get"} {
		if _, err := choose([]*table{all}, wrong); err == nil {
			t.Errorf("%q chooses nothing without an error", wrong)
		}
	}
}

func TestAMarkerChoosesTables(t *testing.T) {
	tables := []*table{{benchmark: "Get", unit: "sec/op"}, {benchmark: "Get", unit: "B/op"}, {benchmark: "Set", unit: "B/op"}}
	for _, t := range tables {
		t.rows = [][]string{{"1"}}
	}
	for list, want := range map[string][]*table{"Set B/op, Get sec/op": {tables[2], tables[0]}, "": tables} {
		if got, err := choose(tables, list); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %d tables, %v; want %d", list, len(got), err, len(want))
		}
	}
	if _, err := choose(tables, "Get sec/op, Set sec/op"); err == nil {
		t.Error("a table that does not exist is left out without an error")
	}
}
