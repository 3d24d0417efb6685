package keystate_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// loadedAhead returns a value that a member has just loaded, whose clock is an hour ahead.
func (g *group) loadedAhead() lru.Entry {
	return lru.Entry{Value: []byte("old"), Version: g.clock.Now() + uint64(time.Hour)}
}

func TestAValueInTransitNeedsANewCheckAfter(t *testing.T) {
	remove := func(g *group) { g.Invalidate(hash, key, 0, func(uint64) {}) }
	for name, event := range map[string]func(g *group, known uint64){
		"a long time":       func(*group, uint64) { time.Sleep(keystate.MaxTransit) },
		"a write":           func(g *group, _ uint64) { remove(g) },
		"a repeated write":  func(g *group, known uint64) { g.Invalidate(hash, key, known, func(uint64) {}) },
		"a purge":           func(g *group, _ uint64) { g.InvalidateAll(g.clock.NowWrite(), func() {}) },
		"a drop of entries": func(g *group, _ uint64) { g.InvalidateAll(0, func() {}) },
		"a prefix invalidation": func(g *group, _ uint64) {
			g.Prefixes.Invalidate(key, g.clock.NowWrite())
		},
		"a forgotten write": func(g *group, _ uint64) {
			remove(g)
			g.writeKeys(1, 10_000)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGroup(t)
				known := g.clock.NowWrite()
				g.Invalidate(hash, key, known, func(uint64) {})
				e, checked := g.loadedAhead(), time.Now()
				time.Sleep(time.Millisecond)
				event(g, known)
				if got := g.Receive(hash, key, e, keystate.Transit{Checked: checked}); got != keystate.Unproven {
					t.Errorf("with the old check, the result is %v", got)
				}
				if got := g.Receive(hash, key, e, keystate.Transit{Checked: time.Now()}); got != keystate.Held {
					t.Errorf("with a new check, the result is %v", got)
				}
			})
		})
	}
}

func TestValueCheckedBeforeGroupCreationIsUnproven(t *testing.T) {
	g := newGroup(t)
	transit := keystate.Transit{Checked: time.Now().Add(-time.Second)}
	if got := g.Receive(hash, key, lru.Entry{Version: g.clock.NowWrite()}, transit); got != keystate.Unproven {
		t.Errorf("the result is %v", got)
	}
}

// The entries are written values. None is refused, and no write is forgotten.
func TestLargeHandoffKeepsEntriesAndTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		version := g.clock.NowWrite()
		time.Sleep(time.Second)
		transit := keystate.Transit{Checked: time.Now(), IsBulk: true}
		time.Sleep(time.Millisecond)
		writes := g.writeKeys(1, 100)
		for i := range uint64(20_000) {
			if g.Receive(rand.Uint64(), key, lru.Entry{Version: version + 2*i}, transit) != keystate.Held {
				t.Fatalf("entry %d is refused", i)
			}
		}
		if n := g.remembered(writes); n != len(writes) {
			t.Errorf("%d of %d writes are remembered", n, len(writes))
		}
	})
}

// The write is one that the table has forgotten.
func TestResentValueIsRefusedOnlyForOwnKeysWrite(t *testing.T) {
	for isWritten, want := range map[bool]keystate.Reception{false: keystate.Held, true: keystate.Unproven} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t)
			e := lru.Entry{Version: g.clock.NowWrite()}
			var got keystate.Reception
			for attempt := range uint64(2) {
				transit := keystate.Transit{Checked: time.Now()}
				time.Sleep(time.Millisecond)
				if attempt == 1 && isWritten {
					g.Invalidate(hash, key, 0, func(uint64) {})
				}
				g.writeKeys(attempt, 50_000)
				got = g.Receive(hash, key, e, transit)
				if attempt == 0 && got != keystate.Unproven {
					t.Fatalf("the first result is %v", got)
				}
			}
			if got != want {
				t.Errorf("written: %v; the result is %v, want %v", isWritten, got, want)
			}
		})
	}
}
