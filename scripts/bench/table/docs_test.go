package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheDocsFollowFromTheResults(t *testing.T) {
	const docs = "../../../docs"
	files, err := generate(docs)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(docs, name)); err != nil || string(got) != want {
			t.Errorf("docs/%s is out of date (%v): in scripts, run go run ./bench/table -docs ../docs", name, err)
		}
	}
	pages, err := filepath.Glob(filepath.Join(docs, "benchmarks", "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		if files["benchmarks/"+filepath.Base(page)] == "" {
			t.Errorf("%s has no results", page)
		}
	}
}

func TestThePageNamesACommitOnlyIfAllRatiosAreOfIt(t *testing.T) {
	first := &table{commit: "abc", cpu: "EPYC"}
	if got := measured([]*table{first, first}); strings.Count(got, "abc") != 1 || !strings.Contains(got, "EPYC") {
		t.Errorf("one commit: %s", got)
	}
	for _, tables := range [][]*table{{first, {commit: "def", cpu: "EPYC"}}, {first, {commit: "abc", cpu: "Xeon"}}, {{}}} {
		if got := measured(tables); !strings.Contains(got, "not all from one commit") {
			t.Errorf("with %+v: %s", tables[len(tables)-1], got)
		}
	}
}

func TestTheReadmeShowsThePeersThatWin(t *testing.T) {
	tables := tablesOf(t, `BenchmarkMemoHit/of=row/peer=p2pcache-2 1 200 ns/hit
BenchmarkShop/updates=1%/peer=p2pcache-2 1 70600 ops/s 0 old-pages/million
BenchmarkShop/updates=1%/peer=p2pcache-shared-2 1 65000 ops/s 0 old-pages/million
BenchmarkShop/updates=1%/peer=rueidis-2 1 80000 ops/s 5 old-pages/million
BenchmarkShop/updates=1%/peer=rueidis-no-lists-2 1 83000 ops/s 7 old-pages/million
BenchmarkShop/updates=1%/peer=p2pcache-by-tags-2 1 60000 ops/s 0 old-pages/million
BenchmarkShop/updates=1%/peer=go-redis-tinylfu-2 1 107000 ops/s 655670.2 old-pages/million
BenchmarkShop/updates=1%/peer=unlabelled-2 1 9000 ops/s 1 old-pages/million
BenchmarkProduction/mode=protocol/workload=a/peer=p2pcache-2 1 100 ops/s
BenchmarkProduction/mode=protocol/workload=a/peer=memcached-2 1 200 ops/s
BenchmarkProduction/mode=embedded/workload=a/peer=p2pcache-2 1 900 ops/s
BenchmarkProduction/mode=embedded/workload=a/peer=memcached-2 1 200 ops/s
BenchmarkRemoteGet/size=100B/peer=p2pcache-2 1 10 ns/op
BenchmarkRemoteGet/size=100B/peer=groupcache-tuned-2 1 40 ns/op
BenchmarkPgmemoShop/updates=1%/peer=p2pcache-2 1 60000 ops/s 0 old-pages/million
BenchmarkPgmemoShop/updates=1%/peer=pgmemo-2 1 38000 ops/s 109636 old-pages/million
BenchmarkPgmemoShop/updates=1%/peer=pgmemo-sync-2 1 26000 ops/s 0 old-pages/million
BenchmarkInvalidation/of=commit/peer=p2pcache-2 1 9000000 p50-ns 18000000 p99-ns
`)
	s := selection{results: map[string][]*table{"shop": tables, "production": tables, "remote": tables, "postgres": tables}}
	got := s.headlines()
	for _, want := range []string{
		"200 ns for a row",
		"| p2pcache with `Local` and `Remove` | 71,000 | 0 |\n" +
			"| the same without `Local`, as in the example above | 65,000 | 0 |\n" +
			"| Redis with rueidis' client-side cache, for pages and rows only | 83,000 | 7 |\n" +
			"| Redis with go-redis/cache and its local TinyLFU | 107,000 | 655,671 |\n| unlabelled | 9,000 | 1 |\n",
		"| p2pcache with `Local` and `Remove` | 60,000 | 0 |\n| `pgmemo` with `Sync` after each update | 26,000 | 0 |\n| `pgmemo` without `Sync` | 38,000 | 109,636 |\n",
		"in 18 ms (p99)",
		"only 0.50× of memcached's throughput",
		"4.0× the throughput of a tuned groupcache",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}

func TestMissingResultsAreNamed(t *testing.T) {
	if _, _, err := new(selection).fillPage(""); err == nil || !strings.Contains(err.Error(), "shop.txt has no results of MemoHit") {
		t.Errorf("got %v", err)
	}
}

func TestAPageIsFilledBetweenItsMarkers(t *testing.T) {
	const page = "before\n<!-- local -->\nold\n<!-- end -->\nafter\n<!-- remote -->\nkept\n<!-- end -->\n"
	got, err := fill(page, map[string]string{"local": "new $1\n"})
	if want := strings.Replace(page, "old", "new $1", 1); err != nil || got != want {
		t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
	}
	if _, err := fill(page, map[string]string{"shop": ""}); err == nil {
		t.Error("a section without a marker is left out without an error")
	}
}

func TestTheSummaryIncludesASeparateRunOfEmbeddedMembers(t *testing.T) {
	s := selection{results: map[string][]*table{
		"production": tablesOf(t, "commit: abc\nBenchmarkProduction/members=12/peer=p2pcache-2 1 100 ops/s\n"),
		"embedded":   tablesOf(t, "commit: def\nBenchmarkProduction/members=3/peer=p2pcache-2 1 200 ops/s\n"),
	}}
	if got, want := s.production("ops/s").grid(), "| 3 | 200 |\n| 12 | 100 |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
	if got := measured(s.picked); !strings.Contains(got, "not all from one commit") {
		t.Errorf("the page says: %s", got)
	}
}
