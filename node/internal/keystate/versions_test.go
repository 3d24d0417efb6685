package keystate_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Members whose rings differ may give a key to each other. If both then dropped it, it would be
// gone.
func TestHandoffDoesNotDemoteWhatComesBack(t *testing.T) {
	g := newGroup(t)
	version := g.clock.NowWrite()
	g.PutIfNewer(hash, key, lru.Entry{Value: []byte("v"), Version: version})
	g.BeginHandoff()
	g.PutIfNewer(hash, key, lru.Entry{Value: []byte("v"), Version: version})
	g.Demote(hash, key, version, func(e *lru.Entry) bool { e.TTL = time.Second; return true })
	if e, _ := g.store.Get(key); e.TTL != 0 {
		t.Errorf("the entry was demoted: it lives for %v", e.TTL)
	}
	g.EndHandoff()
	g.Demote(hash, key, version, func(e *lru.Entry) bool { e.TTL = time.Second; return true })
	if e, _ := g.store.Get(key); e.TTL == 0 {
		t.Error("the entry was not demoted later")
	}
}

// Two members may issue the same version for concurrent writes.
func TestVersionTieConvergesInAnyOrder(t *testing.T) {
	for _, order := range [][]string{{"a", "b"}, {"b", "a"}} {
		g := newGroup(t)
		version := g.clock.NowWrite()
		for _, value := range order {
			if !g.PutIfNewer(hash, key, lru.Entry{Value: []byte(value), Version: version}) {
				t.Errorf("in order %q: %s was refused", order, value)
			}
		}
		if e, _ := g.store.Get(key); string(e.Value) != "b" {
			t.Errorf("in order %q: %q stays, want b", order, e.Value)
		}
	}
}

func TestWriteBasedOnOlderStateIsNotApplied(t *testing.T) {
	for name, between := range map[string]func(*group){
		"nothing":     func(*group) {},
		"a write":     func(g *group) { g.Invalidate(hash, key, 0, func(uint64) {}) },
		"a copy":      func(g *group) { g.PutIfNewer(hash, key, lru.Entry{Value: []byte("new"), Version: g.clock.NowWrite()}) },
		"an eviction": func(g *group) { g.store.Remove(key) },
		"a purge":     func(g *group) { g.InvalidateAll(g.clock.NowWrite(), g.store.Purge) },
		"another update": func(g *group) {
			g.Writes.Advance(&keystate.Write{Hash: hash, Key: key, Action: keystate.Remove, OutOfTurn: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGroup(t)
			g.PutIfNewer(hash, key, lru.Entry{Value: []byte("old"), Version: g.clock.NowWrite()})
			w := &keystate.Write{Hash: hash, Key: key, Action: keystate.Read}
			g.Writes.Advance(w)
			defer g.Writes.End(w)
			between(g)
			held := g.held()
			w.Action, w.Entry.Value = keystate.Store, []byte("updated")
			ok := g.Writes.Advance(w) == keystate.Done
			if want := name == "nothing"; ok != want || (w.Version > 0) != want || (g.held() == "updated") != want {
				t.Errorf("made: %v, with version %d", ok, w.Version)
			}
			if !ok && g.held() != held {
				t.Errorf("%q is stored instead of %q", g.held(), held)
			}
		})
	}
}

func TestHandoffRecordsWhatArrivesInBoundedMemory(t *testing.T) {
	liveHeap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	g := newGroup(t)
	e := lru.Entry{Value: []byte("v"), Version: g.clock.Now()}
	before := liveHeap()
	g.BeginHandoff()
	for hash := range uint64(200_000) {
		g.PutIfNewer(hash, key, e)
	}
	if taken := liveHeap() - before; taken > 1<<20 {
		t.Errorf("the hashes take %d KiB", taken>>10)
	}
	g.EndHandoff()
}

func TestLoadIsStoredIfItsOwnInvalidationComesBack(t *testing.T) {
	for isOwn, want := range map[bool]string{true: "new", false: ""} {
		synctest.Test(t, func(t *testing.T) {
			g, runs := newGroup(t), 0
			_, err := g.Loads.Do(t.Context(), hash, key, func(ctx context.Context) keystate.Outcome {
				removal := hlc.PreviousWrite(keystate.RunOf(ctx).Version(0))
				if isOwn {
					g.DropOlder(hash, key, removal)
				}
				g.Invalidate(hash, key, removal, func(uint64) {})
				return brings("new", 0, &runs)(ctx)
			})
			if err != nil || g.held() != want {
				t.Errorf("the removal is the load's own: %v; the store has %q, want %q; error %v", isOwn, g.held(), want, err)
			}
		})
	}
}

// Members that have run apart bring such writes, while the replaced values are being handed over.
func TestTombstoneOfAnOldJournalWriteCountsFromItsArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		replaced, removal := g.clock.NowWrite(), g.clock.NowWrite()
		time.Sleep(10 * keystate.MinVersionFor)
		for i := range uint64(10) { // the table of their shard must grow
			g.Learn(hash+64*i, key, removal)
		}
		if g.PutIfNewer(hash, key, lru.Entry{Value: []byte("old"), Version: replaced}) {
			t.Error("the removed value is back")
		}
	})
}
