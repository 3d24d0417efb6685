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
			t.Errorf("docs/%s is out of date (%v): run scripts/bench.sh --pages", name, err)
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
