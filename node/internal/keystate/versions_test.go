package keystate_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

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

// A write may be retried for long, and the replaced value may be handed off meanwhile.
func TestTombstoneOfAnOldWriteCountsFromItsArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		replaced, removal := g.clock.NowWrite(), g.clock.NowWrite()
		time.Sleep(10 * keystate.MinVersionFor)
		for i := range uint64(10) { // the table of their shard must grow
			g.Invalidate(hash+64*i, key, removal, func(uint64) {})
		}
		if g.PutIfNewer(hash, key, lru.Entry{Value: []byte("old"), Version: replaced}) {
			t.Error("the removed value is back")
		}
	})
}
