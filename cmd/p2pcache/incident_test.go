package main_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"
)

func TestAKilledMemberIsListedAsLost(t *testing.T) {
	t.Parallel()
	nodes := []*process{serve(t, "--name", "n1", "--group", "notes=1MiB")}
	for _, name := range []string{"n2", "n3"} {
		nodes = append(nodes, serve(t, "--name", name, "--group", "notes=1MiB", "--join", nodes[0].gossip))
	}
	awaitAgreement(t, waitTimeout, nodes...)
	killed := time.Now()
	nodes[2].signal(os.Kill)
	ask := func(args ...string) result { return tool(t, append(args, "--server", nodes[0].listen)...) }
	var ring struct {
		Members []struct{ Name string }
		Lost    []struct {
			Name, Addr, Reason string
			Since              time.Time
		}
	}
	eventually(t, waitTimeout, "n3 is lost", func() bool {
		r := ask("members", "--json")
		return json.Unmarshal([]byte(r.out), &ring) == nil && len(ring.Lost) == 1
	})
	if lost := ring.Lost[0]; len(ring.Members) != 2 || lost.Name != "n3" || lost.Addr != nodes[2].listen || lost.Reason == "" || lost.Since.Before(killed) {
		t.Errorf("%+v; want n3 lost, and two members", ring)
	}
	for _, command := range []string{"members", "stats"} {
		r := ask(command)
		_, lost, found := strings.Cut(r.out, "\n\nLOST")
		// The first reason is replaced once the member has tried the address.
		hasReason := strings.Contains(lost, ring.Lost[0].Reason) || strings.Contains(lost, "connection refused")
		if r.code != 0 || !found || !strings.Contains(lost, "\nn3 ") || !hasReason {
			t.Errorf("%s: exit %d, %s%s; want n3 and the reason in a table of its own", command, r.code, r.out, r.err)
		}
	}
	if r := ask("top", "--count", "1", "--interval", "10ms", "--json"); !strings.Contains(r.out, `"lost":[{"name":"n3"`) {
		t.Errorf("top --json: %s%s", r.out, r.err)
	}
}

func TestKeysAreAskedForTogether(t *testing.T) {
	startNode(t)
	want(t, p2p("", "put", "notes", "a", "1"), 0, "")
	want(t, p2p("", "put", "notes", "b", "2", "--ttl", "1 hour"), 0, "")
	want(t, p2p("", "get", "notes", "b", "a"), 0, "2\n1\n")
	r := p2p("", "get", "notes", "a", "absent", "b")
	want(t, r, 4, "1\n2\n")
	if want := "p2pcache: get notes \"absent\": not found\n"; r.err != want {
		t.Errorf("error %q, want %q", r.err, want)
	}
	want(t, p2p("", "exists", "notes", "a"), 0, "yes\n")
	want(t, p2p("", "exists", "notes", "absent"), 4, "no\n")
	want(t, p2p("", "exists", "notes", "a", "absent"), 4, "\"a\"  yes\n\"absent\"  no\n")
	want(t, p2p("", "exists", "notes", "a", "--json"), 0, `{"group":"notes","key":"a","exists":true,"ttl_seconds":0}`+"\n")
	want(t, p2p("", "ttl", "notes", "a"), 0, "forever\n")
	want(t, p2p("", "ttl", "notes", "absent"), 4, "not cached\n")
	if r := p2p("", "ttl", "notes", "b"); r.code != 0 || !strings.HasPrefix(r.out, "59m") && r.out != "1h0m0s\n" {
		t.Errorf("exit %d, %q, want about an hour", r.code, r.out)
	}
	wantError(t, p2p("", "exists", "nowhere", "a"), 4, `unknown group "nowhere"`)
}

func TestHotKeysAreTables(t *testing.T) {
	startNode(t)
	long := strings.Repeat("k", 100)
	want(t, p2p("", "put", "notes", long, strings.Repeat("v", 1000)), 0, "")
	for range 3 {
		p2p("", "get", "notes", long)
	}
	r := p2p("", "hot")
	if r.code != 0 || !strings.HasPrefix(r.out, "GETS  GROUP  KEY\n") || !strings.Contains(r.out, "1000B  notes  kkk") {
		t.Errorf("exit %d, %s%s", r.code, r.out, r.err)
	}
	for line := range strings.Lines(r.out) {
		if len([]rune(line)) > 81 {
			t.Errorf("more than 80 columns: %q", line)
		}
	}
	if r := p2p("", "hot", "--json"); r.code != 0 || !strings.Contains(r.out, long) {
		t.Errorf("exit %d, %s%s", r.code, r.out, r.err)
	}
}

func TestAnUnknownGroupStopsBenchAndWarm(t *testing.T) {
	startNode(t)
	wantError(t, p2p("", "bench", "nots", "--fill"), 4, `bench: unknown group "nots"; available groups: notes`)
	wantError(t, p2p("a\n", "warm", "nots", "-"), 4, `warm: unknown group "nots"; available groups: notes`)
}
