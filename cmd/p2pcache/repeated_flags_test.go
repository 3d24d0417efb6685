package main_test

import (
	"strings"
	"testing"
)

func TestARepeatedFlagTakesTheLastValueWithAWarning(t *testing.T) {
	server := startNode(t).Self().HTTPAddr
	want(t, p2p("", "put", "notes", "k", "v"), 0, "")
	for line, flag := range map[string]string{
		"put notes k v --server http://user:hunter2@127.0.0.1:1 --server=" + server: "--server",
		"--timeout 1ns get notes k --timeout 1m --timeout 2m":                       "--timeout",
		"owner notes k -n 1 --count 2":                                              "--count",
		"members --json=false --json":                                               "--json",
		"members --json --json":                                                     "",
		"put notes --ttl 1m -- --ttl --ttl":                                         "",
	} {
		warning := ""
		if flag != "" {
			warning = "p2pcache: warning: " + flag + " was given more than once; using the last value\n"
		}
		if r := p2p("", strings.Fields(line)...); r.code != 0 || r.err != warning {
			t.Errorf("%s: exit %d, %q; want 0 and %q", line, r.code, r.err, warning)
		}
	}
}
