package main_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

func TestWaitFailsAfterItsTimeLimitAndSaysWhy(t *testing.T) {
	startNode(t)
	if r := p2p("", "members", "--expect", "2"); r.code != 0 || !strings.Contains(r.err, "Not safe to stop a member: ") {
		t.Errorf("exit %d: %s", r.code, r.err)
	}
	wantError(t, p2p("", "members", "--wait", "--expect", "2", "--timeout", "2s"), 1, "sees 1 of 2 members")
}

func TestWaitRetriesDuringStartButNotOnRefusal(t *testing.T) {
	var asked atomic.Int64
	starting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case asked.Add(1) == 1: // as during memo.Start
			http.NotFound(w, r)
		case asked.Load() < 4:
			http.Error(w, "starting", http.StatusServiceUnavailable)
		case r.URL.Path == pages.SafePath:
			_ = json.NewEncoder(w).Encode(pages.Safety{Safe: true, Members: 1, Unreplicated: []string{"pages"}})
		default:
			_ = json.NewEncoder(w).Encode(pages.Ring{})
		}
	}))
	defer starting.Close()
	r := p2p("", "members", "--wait", "--server", starting.URL)
	if r.code != 0 || strings.Count(r.err, "waiting: ") != 2 || !strings.Contains(r.err, "without replicas: pages") {
		t.Errorf("exit %d: %s", r.code, r.err)
	}
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer refusing.Close()
	wantError(t, p2p("", "members", "--wait", "--server", refusing.URL), 1, "401")
}
