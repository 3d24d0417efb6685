package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASummaryComparesWithTheBestOtherSystem(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "images"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"doc.md": "<!-- summary work -->\n<!-- end -->\n",
		"work.txt": `BenchmarkWork/workload=a/peer=p2pcache-2 1 600 ops/s 40 cpu-ns/op 10 p99-ns
BenchmarkWork/workload=a/peer=rueidis-2 1 300 ops/s 80 cpu-ns/op 10 p99-ns
BenchmarkWork/workload=a/peer=memcached-2 1 100 ops/s 20 cpu-ns/op 30 p99-ns
BenchmarkWork/workload=a/peer=limit-2 1 900 ops/s 10 cpu-ns/op 5 p99-ns
`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := run(filepath.Join(dir, "doc.md"), []string{filepath.Join(dir, "work.txt")}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"doc.md":          "| a | 2.0× rueidis | 0.50× memcached | 1.00× rueidis |\n",
		"images/work.svg": `width="36" height="13" class="worse"`,
	} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("%q is missing in %s: %v\n%s", want, name, err, got)
		}
	}
}
