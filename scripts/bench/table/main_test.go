package main

import (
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
	tables := tablesOf(t, results)
	text := markdown(tables) + ratios(tables[0])
	for _, want := range []string{
		"| size | callers | p2pcache | rueidis |\n|---|---|---:|---:|\n| 100B | 1 | 40.00n | 80.00n (2.0×) |\n| 100B | 4 | 10.00n | 40.00n (4.0×) |\n",
		"| a | 45.68 |\n", "| Get 100B | 2.0–4.0× |\n", "| 3 | 30.00Mi |\n", "| 2 | 1.500Gi |\n",
		"### Get, sec/op\n", "### Writes, sets/s\n", "| 3 | 57.00k |\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
}

func TestRoundsOfOneProcessShareACell(t *testing.T) {
	tables := tablesOf(t, `BenchmarkPolls/members=3/round=1/peer=p2pcache-2 1 9 cpu-%
BenchmarkPolls/members=3/round=2/peer=p2pcache-2 1 5 cpu-%
BenchmarkPolls/members=3/round=3/peer=p2pcache-2 1 4 cpu-%
`)
	const want = "| members | p2pcache |\n|---|---:|\n| 3 | 5.00 |\n"
	if got := tables[0].grid(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestAZeroHasTheUnitOfTheOtherRounds(t *testing.T) {
	tables := tablesOf(t, `BenchmarkPolls/peer=p2pcache-2 1 0 cpu-ns/op
BenchmarkPolls/peer=p2pcache-2 1 40 cpu-ns/op
`)
	if len(tables) != 1 {
		t.Errorf("got %d tables, want one:\n%s", len(tables), markdown(tables))
	}
}

func TestProductionIsComparedRoundByRound(t *testing.T) {
	tables := tablesOf(t, `BenchmarkProduction/workload=a/peer=p2pcache-2 1 100 ops/s 0 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 90 ops/s 5 stale-reads/million
BenchmarkProduction/workload=a/peer=p2pcache-2 1 200 ops/s 0 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 220 ops/s 7 stale-reads/million
BenchmarkProduction/workload=a/peer=p2pcache-2 1 400 ops/s 2 stale-reads/million
BenchmarkProduction/workload=a/peer=rueidis-2 1 320 ops/s 6 stale-reads/million
`)
	text := markdown(tables)
	for _, want := range []string{"| a | 200 [100–400] | 220 (0.90×) [0.80–1.10×] |\n", "| a | 0 [0–2] | 6 [5–7] |\n"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
}
