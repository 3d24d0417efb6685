package main

import (
	"os"
	"path/filepath"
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

func tablesOf(t *testing.T, results string) []*table {
	t.Helper()
	file := filepath.Join(t.TempDir(), "results.txt")
	if err := os.WriteFile(file, []byte(results), 0o600); err != nil {
		t.Fatal(err)
	}
	tables, err := read(file)
	if err != nil {
		t.Fatal(err)
	}
	return tables
}

func wantParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in\n%s", part, text)
		}
	}
}

func TestTablesHaveADirectionMediansAndRatios(t *testing.T) {
	wantParts(t, markdown(tablesOf(t, results)),
		"### Get, sec/op\n\nLower is better.\n\n| size | callers | p2pcache | rueidis |\n",
		"| 100B | 1 | 40.00n | 80.00n (0.50×) |\n",
		"| 100B | 4 | 10.00n | 40.00n |\n", // the rounds do not match
		"### Writes, sets/s\n\nHigher is better.\n",
		"| a | 45.68 |\n", "| 3 | 30.00Mi |\n", "| 2 | 1.500Gi |\n", "| 3 | 57.00k |\n")
}

func TestAZeroHasTheUnitOfTheOtherRounds(t *testing.T) {
	tables := tablesOf(t, `BenchmarkPolls/peer=p2pcache-2 1 0 cpu-ns/op
BenchmarkPolls/peer=p2pcache-2 1 40 cpu-ns/op
`)
	if len(tables) != 1 {
		t.Errorf("got %d tables, want one:\n%s", len(tables), markdown(tables))
	}
}

func TestSystemsAreComparedRoundByRound(t *testing.T) {
	tables := tablesOf(t, `BenchmarkProduction/workload=a/peer=p2pcache-2 1 100 ops/s 0 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 90 ops/s 5 stale-reads/million
BenchmarkProduction/workload=a/peer=p2pcache-2 1 200 ops/s 0 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 220 ops/s 7 stale-reads/million
BenchmarkProduction/workload=a/peer=p2pcache-2 1 400 ops/s 2 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 320 ops/s 6 stale-reads/million
`)
	wantParts(t, markdown(tables), "| a | 200 | 220 (1.11×) |\n", "| a | 0 | 6 |\n")
}
