package main

import (
	"strings"
	"testing"
)

func TestEachRowIsComparedWithItsFasterRueidis(t *testing.T) {
	tables := tablesOf(t, `
BenchmarkShop/updates=1%/peer=p2pcache-2 1 250 ops/s 20 queries/1000 0 old-pages/million
BenchmarkShop/updates=1%/peer=p2pcache-shared-2 1 180 ops/s 22 queries/1000 0 old-pages/million
BenchmarkShop/updates=1%/peer=rueidis-2 1 100 ops/s 10 queries/1000 9 old-pages/million
BenchmarkShop/updates=1%/peer=rueidis-no-lists-2 1 200 ops/s 20 queries/1000 0.2 old-pages/million
BenchmarkShop/updates=10%/peer=p2pcache-2 1 30 ops/s
BenchmarkShop/updates=10%/peer=rueidis-2 1 20 ops/s
BenchmarkShop/updates=10%/peer=rueidis-no-lists-2 1 10 ops/s
BenchmarkSharedRows/reads=rows/updates=1%/peer=p2pcache-2 1 10 ops/s 30 queries/1000
BenchmarkSharedRows/reads=rows/updates=1%/peer=rueidis-2 1 10 ops/s 10 queries/1000
`)
	const want = `| pages | 1% | rueidis-no-lists | 1.25×, 0.90× | 1.00×, 1.10× | 0, 0 | 1 |
| pages | 10% | rueidis | 1.50×, – | –, – | –, – | – |
| shared rows | 1% | rueidis | 1.00×, – | 3.00×, – | –, – | – |
`
	if got := againstRueidis(tables); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
}

func TestTheSecondRunOfTheShopIsComparedWithTheFasterUnencryptedRueidis(t *testing.T) {
	tables := tablesOf(t, `
BenchmarkEncryptedShop/updates=1%/peer=p2pcache-2 1 180 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-2 1 100 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-no-lists-2 1 200 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-encrypted-2 1 300 ops/s
`)
	if got, want := secondShopRun(tables), "was 0.90× with 1% updates.\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got %q, want it to end with %q", got, want)
	}
}

func TestOtherBenchmarksHaveNoSectionOnRueidis(t *testing.T) {
	tables := tablesOf(t, "BenchmarkProduction/workload=a/peer=rueidis-2 1 100 ops/s\n")
	if got := rueidisSection(tables); got != "" {
		t.Errorf("got\n%s", got)
	}
}
