package main

import (
	"fmt"
	"testing"
)

func TestThePageNamesACommitOnlyIfAllResultsAreOfIt(t *testing.T) {
	first := &table{benchmark: "Shop", unit: "ops/s", commit: "abc", cpu: "EPYC"}
	s := summary{tables: []*table{first}, shown: []*table{first, first}}
	wantParts(t, s.measured(), "commit abc", "EPYC")
	for _, other := range []*table{{commit: "def", cpu: "EPYC"}, {commit: "abc", cpu: "Xeon"}} {
		s.shown[1] = other
		wantParts(t, s.measured(), "not all from one commit")
	}
}

func TestMissingResultsAreNamed(t *testing.T) {
	var s summary
	s.sections()
	wantParts(t, fmt.Sprint(s.missing), "no results of MemoHit")
}

func TestThroughputHasOneDirectionInBothUnits(t *testing.T) {
	tables := tablesOf(t, `BenchmarkGet/size=1/peer=p2pcache-2 1 10 ns/op 400 ops/s
BenchmarkGet/size=1/peer=otter-2 1 40 ns/op 100 ops/s
`)
	for _, in := range tables {
		wantParts(t, lines(in.rows, "%s B", throughputs(in, p2pcache, "otter", "absent")), "| 1 B | 4.00× | – |\n")
	}
}

func TestTheShopIsComparedWithItsFasterRueidis(t *testing.T) {
	s := summary{tables: tablesOf(t, `
BenchmarkShop/updates=1%/peer=p2pcache-2 1 25000 ops/s 0 stale-reads/million
BenchmarkShop/updates=1%/peer=p2pcache-shared-2 1 24000 ops/s 0 stale-reads/million
BenchmarkShop/updates=1%/peer=rueidis-2 1 10000 ops/s 9 stale-reads/million
BenchmarkShop/updates=1%/peer=rueidis-no-lists-2 1 20000 ops/s 0.2 stale-reads/million
BenchmarkShop/updates=10%/peer=p2pcache-2 1 30 ops/s
BenchmarkShop/updates=10%/peer=rueidis-2 1 20 ops/s
BenchmarkShop/updates=10%/peer=rueidis-no-lists-2 1 10 ops/s
`)}
	wantParts(t, s.shop(p2pcache), "| pages, 1% updates | 1.25× |", "| pages, 10% updates | 1.50× |")
	wantParts(t, s.readme(), "default settings | 24,000 | 0 |\n", "| 20,000 | 1 |\n")
}
