package main_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

func TestKillsThatWaitUntilItIsSafeLoseNoReplicatedValue(t *testing.T) {
	nodes := cluster(t, 4, "--origin", "none", "--group", "sessions=64MiB,replicas=2")
	asked, value := nodes[0], strings.Repeat("v", 30_000) // a hand-over takes a while
	path := func(i int) string { return fmt.Sprint("/_gocache/sessions/", i) }
	for i := range 100 {
		eventually(t, waitTimeout, "a value is set", func() bool { return asked.ask(http.MethodPut, path(i), value).code == http.StatusNoContent })
	}
	for _, victim := range nodes[2:] {
		if r := tool(t, "members", "--wait", "--server", asked.listen); r.code != 0 || !strings.Contains(r.err, "Safe to stop a member") {
			t.Fatalf("exit %d: %s", r.code, r.err)
		}
		victim.signal(syscall.SIGKILL)
		victim.exitCode()
	}
	if r := tool(t, "members", "--wait", "--server", asked.listen); r.code != 0 {
		t.Fatalf("exit %d: %s", r.code, r.err)
	}
	for i := range 100 {
		eventually(t, waitTimeout, path(i)+" is found", func() bool { return asked.ask(http.MethodGet, path(i), "").body == value })
	}
}

func TestWaitFailsAfterItsTimeLimitAndSaysWhy(t *testing.T) {
	startNode(t)
	if r := p2p("", "members", "--expect", "2"); r.code != 0 || !strings.Contains(r.err, "Not safe to stop a member: ") {
		t.Errorf("exit %d: %s", r.code, r.err)
	}
	wantError(t, p2p("", "members", "--wait", "--expect", "2", "--timeout", "2s"), 1, "sees 1 of 2 members")
}

func TestWaitOutlastsAStartButNotARefusal(t *testing.T) {
	var asked atomic.Int64
	starting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) < 3 {
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(pages.Safety{Safe: true, Members: 1, Unreplicated: []string{"pages"}})
	}))
	defer starting.Close()
	r := p2p("", "members", "--wait", "--server", starting.URL)
	if r.code != 0 || strings.Count(r.err, "waiting: ") != 1 || !strings.Contains(r.err, "without replicas: pages") {
		t.Errorf("exit %d: %s", r.code, r.err)
	}
	for status, text := range map[int]string{http.StatusNotFound: "earlier release", http.StatusUnauthorized: "401"} {
		refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		wantError(t, p2p("", "members", "--wait", "--server", refusing.URL), 1, text)
		refusing.Close()
	}
}
