package pages_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// busy is a node that is asked ten times a second, and loads each tenth time.
type busy struct {
	fake
	since time.Time
}

func (b busy) Stats() node.Stats {
	s := b.fake.Stats()
	gets := uint64(time.Since(b.since) / (time.Second / 10))
	s.Groups[0].Gets = map[node.Source]uint64{node.SourceLocal: gets - gets/10, node.SourceOrigin: gets / 10}
	s.Groups[0].OriginLoads = gets / 10
	s.Groups[0].GetSeconds = map[node.Source]node.Histogram{node.SourceLocal: {Count: gets, Buckets: []node.Bucket{{UpTo: time.Millisecond, Count: gets / 2}}}}
	g := &s.Groups[0]
	g.Writes, g.WriteErrors, g.Revocations, g.LeaseWaits = gets/2, gets/50, gets/5, gets/25
	g.WriteSeconds = node.Histogram{Count: gets / 2, Buckets: []node.Bucket{{Count: gets / 10}}}
	return s
}

func TestANodeRemembersTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := show(t, pages.Config{}, busy{since: time.Now()})
		defer p.Close()
		for _, want := range []struct {
			after time.Duration
			steps int
		}{{time.Second, 0}, {30 * time.Second, 6}, {time.Hour, 120}} {
			time.Sleep(want.after)
			w := ask(p, http.MethodGet, pages.HistoryPath+"/own")
			var steps []pages.Step
			if err := json.Unmarshal(w.Body.Bytes(), &steps); err != nil || len(steps) != want.steps {
				t.Fatalf("%d steps, %v; want %d", len(steps), err, want.steps)
			}
			for _, s := range steps {
				if s.Local != 45 || s.Origin != 5 || s.OriginLoads != 5 || s.GetSeconds[0] != 25 || s.GetSeconds[1] != 25 {
					t.Fatalf("%+v; want 50 Gets, five of them with a load", s)
				}
				got := append([]uint64{s.Writes, s.WriteErrors, s.Revocations, s.LeaseWaits}, s.WriteSeconds...)
				if want := []uint64{25, 1, 10, 2, 5, 20}; !slices.Equal(got, want) {
					t.Fatalf("%+v; want %v of writes", s, want)
				}
			}
		}
	})
}

func TestHistoryAggregatesAllMembers(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	for _, n := range nodes {
		set(t, n, "notes", "a", 1)
		g, _ := n.Group("notes")
		for range 50 {
			if _, err := g.Get(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
		}
	}
	patiently(t, "all Gets and writes are in the history", func() bool {
		var doc pages.History
		read(t, shows[1], pages.HistoryPath, &doc)
		var gets, writes uint64
		for _, s := range doc.Steps {
			gets += s.Local + s.Hot + s.Peer
			writes += s.Writes
		}
		return gets == 150 && writes == 3 && len(doc.Bounds) > 0
	})
}
