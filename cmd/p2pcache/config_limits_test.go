package main_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// groupsFile returns the text of a file with n groups that all have these options.
func groupsFile(n int, options string) string {
	var text strings.Builder
	text.WriteString("groups:\n")
	for i := range n {
		fmt.Fprintf(&text, "  g%d: {%s}\n", i, options)
	}
	return text.String()
}

func TestAFileHasRoomForTenThousandGroups(t *testing.T) {
	testenv.Long(t)
	testenv.SkipUnderRace(t, "it has one goroutine")
	const options = "size: 1MiB, ttl: 5m, stale-for: 1h, replicas: 2, " +
		"origin: {url: 'http://127.0.0.1:1/{group}/{key}', headers: {Authorization: Bearer token}, timeout: 2s}"
	path := file(t, "conf.yaml", groupsFile(10_000, options))
	if r := p2p("", "config", "check", path); r.code != 0 {
		t.Errorf("exit %d, %.500s; want that it is good", r.code, r.err)
	}
	for _, text := range []string{groupsFile(10_001, "size: 1MiB"), "group:\n" + listOfGroups(10_001)} {
		wantError(t, p2p("", "config", "check", file(t, "conf.yaml", text)), 2, "more than 10000 groups")
	}
}

// listOfGroups returns n groups in the form that --group takes.
func listOfGroups(n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "- g%d=1MiB\n", i)
	}
	return text.String()
}

func TestAFileThatIsTooLargeIsNotRead(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	comment := "#" + strings.Repeat("x", 4<<20-2) + "\n"
	if r := p2p("", "config", "check", file(t, "conf.yaml", comment)); r.code != 0 {
		t.Errorf("4 MiB: exit %d, %.500s; want that it is good", r.code, r.err)
	}
	wantError(t, p2p("", "config", "check", file(t, "conf.yaml", comment+"\n")), 2, "exceeds the size limit of 4.0 MiB")
	wantError(t, p2p("", "config", "check", "/dev/zero"), 2, "exceeds the size limit of 4.0 MiB")
}

func TestConfigAliasExpansionIsBounded(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	var fields strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&fields, "h%d: a, ", i)
	}
	text := "groups:\n  first: {size: 1MiB, origin: {url: 'http://h/{key}', headers: &h {" + fields.String() + "}}}\n" +
		groupsFile(1000, "size: 1MiB, origin: {url: 'http://h/{key}', headers: *h}")[len("groups:\n"):]
	wantError(t, p2p("", "config", "check", file(t, "conf.yaml", text)), 2, "too large after expanding YAML aliases")
	good := "groups:\n  a: &a {size: 1MiB, ttl: 5m}\n  b: *a\n"
	if r := p2p("", "config", "check", file(t, "conf.yaml", good)); r.code != 0 {
		t.Errorf("an alias: exit %d, %s; want that it is good", r.code, r.err)
	}
}

func TestConfigReportsOnlyFirstErrors(t *testing.T) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "colour%d: blue\n", i)
	}
	r := p2p("", "config", "check", file(t, "conf.yaml", text.String()))
	if n := strings.Count(r.err, "p2pcache: "); r.code != 2 || n != 100 || !strings.Contains(r.err, "too many errors; fix those above") {
		t.Errorf("exit %d, %d problems; want 2, 100, and that there are more", r.code, n)
	}
}
