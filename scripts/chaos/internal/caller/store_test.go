package caller_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// mapGroup answers Gets and Sets from a map, and turns down each Add.
type mapGroup struct{ values sync.Map }

func (g *mapGroup) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodPut:
		value, _ := io.ReadAll(r.Body)
		g.values.Store(r.URL.Path, value)
	case http.MethodPatch:
		w.Header().Set("Gocache-Error", "exists")
		w.WriteHeader(http.StatusConflict)
	default:
		if value, ok := g.values.Load(r.URL.Path); ok {
			w.Write(value.([]byte))
			return
		}
		w.Header().Set("Gocache-Error", "not-found")
		w.WriteHeader(http.StatusNotFound)
	}
}

func TestSessionStoreSkipsDownServersAndFindsLoss(t *testing.T) {
	var group mapGroup
	server := httptest.NewServer(&group)
	defer server.Close()
	up := 0 // changes only while no caller runs
	began := time.Now()
	cfg := caller.Config{
		Servers: []caller.Server{{Name: "first", Group: server.URL}, {Name: "second", Group: server.URL}},
		History: &history.History{}, Now: func() time.Duration { return time.Since(began) },
		IsUp: func(server int) bool { return server == up },
	}
	store := caller.NewSessionStore(cfg)
	const filled = 20
	if err := store.Fill(filled); err != nil {
		t.Fatal(err)
	}
	up = 1
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	callers.Go(func() { store.Run(ctx) })
	await(t, "end of the calls", func() bool { return len(cfg.History.Calls()) >= 200 })
	stop()
	callers.Wait()
	for i, call := range cfg.History.Calls() {
		if (call.Node == "first") != (i < filled) {
			t.Fatalf("a call has gone to a server that is not up: %v", call)
		}
	}

	lost := func() int {
		if err := store.ReadAll(); err != nil {
			t.Fatal(err)
		}
		verdict, err := history.Check(cfg.History.Calls(), history.AllCalls, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		return len(verdict.Violations)
	}
	if n := lost(); n != 0 {
		t.Errorf("%d sessions are lost, want none", n)
	}
	group.values.Delete("/session1")
	if n := lost(); n != 1 {
		t.Errorf("%d sessions are lost, want 1", n)
	}
}
