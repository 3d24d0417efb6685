package main

import (
	"fmt"
	"slices"
)

// noCache is the blog that sends all queries to a database without triggers.
const noCache = "no-cache"

// blog returns the figures of package sqlcache, if they have been measured.
func (s *selection) blog() string {
	if s.results["blog"] == nil {
		return ""
	}
	text := "\n[A blog with GORM](benchmarks/blog.md) uses `sqlcache`. Its CPU time (less is better) and its throughput " +
		"are relative to no cache.\n\n"
	text += header(
		[]string{"network", "queries", "writes", "load"},
		[]string{"SELECTs served", "database CPU time", "throughput", "median latency of writes", "without a cache"})
	text += s.blogRows("Blog", "loopback")
	isDelayed := func(t *table) bool { return t.benchmark == "DelayedBlog" }
	if slices.ContainsFunc(s.results["blog"], isDelayed) { // it needs root
		text += s.blogRows("DelayedBlog", "0.5 ms rtt")
	}
	return text
}

func (s *selection) blogRows(benchmark, network string) (text string) {
	served := s.pick("blog", benchmark, "served-%")
	cpu := s.pick("blog", benchmark, "db-cpu-sec/op")
	rates := s.pick("blog", benchmark, "ops/s")
	latencies := s.pick("blog", benchmark, "write-p50-sec")
	if s.missing != nil {
		return ""
	}
	for _, row := range served.rows {
		share, _ := served.median(row, baseline)
		figures := []string{fmt.Sprintf("%.0f %%", share), cpu.toNoCache(row), "–"}
		if row[len(row)-1] == "full" { // otherwise both have the same rate
			figures[2] = rates.toNoCache(row)
		}
		for _, system := range []string{baseline, noCache} {
			seconds, _ := latencies.median(row, system)
			figures = append(figures, fmt.Sprintf("%.1f ms", 1e3*seconds))
		}
		text += line(append([]string{network}, row...), figures)
	}
	return text
}

// toNoCache returns how many times the figure without a cache p2pcache's is.
func (t *table) toNoCache(row []string) string {
	ratio, ok := t.ratio(row, noCache)
	return exactTimes(1/ratio, ok)
}
