package main

import (
	"strings"
	"testing"
)

func TestTheBlogIsShownOnceItIsMeasured(t *testing.T) {
	s := selection{results: map[string][]*table{}}
	if got := s.blog(); got != "" || s.missing != nil {
		t.Errorf("without results: %q, %v", got, s.missing)
	}
	const name = "BenchmarkBlog/queries=preload/writes=5%/load=full/peer="
	s.results["blog"] = tablesOf(t, name+"p2pcache-2 1 91 served-% 300 db-cpu-ns/op 150 ops/s 4000000 write-p50-ns\n"+
		name+"no-cache-2 1 1000 db-cpu-ns/op 100 ops/s 2000000 write-p50-ns\n")
	const want = "| loopback | preload | 5% | full | 91 % | 0.30× | 1.50× | 4.0 ms | 2.0 ms |\n"
	if got := s.blog(); !strings.HasSuffix(got, want) || s.missing != nil {
		t.Errorf("got %v and\n%s\nwant it to end with\n%s", s.missing, got, want)
	}
}
