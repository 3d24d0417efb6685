package flight_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/lru"
)

func TestAWriteThatWasDecidedFromAnOlderStateIsNotMade(t *testing.T) {
	for name, between := range map[string]func(*group){
		"nothing":        func(*group) {},
		"a write":        func(g *group) { g.Invalidate(hash, key, 0, func(uint64) {}) },
		"a copy":         func(g *group) { g.PutIfNewer(hash, key, lru.Entry{Value: []byte("new"), Version: g.clock.NowWrite()}) },
		"an eviction":    func(g *group) { g.store.Remove(key) },
		"a purge":        func(g *group) { g.InvalidateAll(g.clock.NowWrite(), g.store.Purge) },
		"another update": func(g *group) { g.InvalidateIf(hash, key, g.State(hash, key), 0, func(uint64) {}) },
	} {
		t.Run(name, func(t *testing.T) {
			g := newGroup(t)
			g.PutIfNewer(hash, key, lru.Entry{Value: []byte("old"), Version: g.clock.NowWrite()})
			from := g.State(hash, key)
			between(g)
			held, written := g.held(), uint64(0)
			version, ok := g.InvalidateIf(hash, key, from, 0, func(version uint64) {
				written = version
				g.store.Set(key, lru.Entry{Value: []byte("updated"), Version: version})
			})
			if want := name == "nothing"; ok != want || version != written || (written > 0) != want {
				t.Errorf("made: %v, with version %d and %d", ok, version, written)
			}
			if !ok && g.held() != held {
				t.Errorf("%q is stored instead of %q", g.held(), held)
			}
		})
	}
}
