package keystate_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

func TestPrefixInvalidationIsAWriteOfItsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		old := g.clock.Now()
		for _, name := range []string{"k", "kept", "other"} {
			g.store.Set(name, lru.Entry{Value: []byte("old"), Version: old, Kind: lru.Owned})
		}
		runs := 0
		go g.Loads.Do(t.Context(), hash, key, brings("loaded before", time.Second/2, &runs))
		synctest.Wait()
		synctest.Wait()
		version := g.clock.NowWrite()
		if first, ok := g.Prefixes.Invalidate(key, version); !first || !ok {
			t.Fatal("the removal is not new, or has no room")
		}
		if !g.Prefixes.Hides("kept", old) || g.Prefixes.Hides("other", old) || g.Prefixes.Hides("kept", version) {
			t.Error("not exactly the old entries with the prefix are removed")
		}
		if first, _ := g.Prefixes.Invalidate(key, version); first {
			t.Error("the same removal is new again")
		}
		time.Sleep(5 * time.Second)
		if g.PutIfNewer(hash, "kept", lru.Entry{Value: []byte("late"), Version: old, Kind: lru.Owned}) {
			t.Error("a late copy from before was stored")
		}
		for name, want := range map[string]bool{"k": false, "kept": false, "other": true} {
			if e, held := g.store.Get(name); held != want {
				t.Errorf("%s: %q", name, e.Value)
			}
		}
		if g.Prefixes.MayHide(old) {
			t.Error("hits still look for removals after the scan")
		}
		if !g.Prefixes.HasInvalidated("kept", old) || g.Prefixes.HasInvalidated("other", old) || g.Prefixes.HasInvalidated("kept", version) {
			t.Error("after the scan, not exactly the old entries with the prefix count as removed")
		}
		if g.Accepts(hash, "kept", old) || !g.Accepts(hash, "other", old) {
			t.Error("what others hold is not judged by the removal")
		}
	})
}

// An invalidation is sent again after each change of the view.
func TestKnownPrefixInvalidationAllocatesNothing(t *testing.T) {
	g := newGroup(t)
	version := g.clock.NowWrite()
	g.Prefixes.Invalidate(key, version)
	allocations := testing.AllocsPerRun(1000, func() { g.Prefixes.Invalidate(key, version) })
	if allocations != 0 {
		t.Errorf("got %v allocations, want 0", allocations)
	}
}

// While a scan runs, a removal may arrive late. Its version is older than that of the first one.
func TestPrefixInvalidationArrivingLateIsScanned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		for _, name := range []string{"a:1", "b:1"} {
			g.store.Set(name, lru.Entry{Value: []byte("old"), Version: g.clock.Now()})
		}
		g.store.Get("a:1") // so that the scan passes it first
		late := g.clock.NowWrite()
		g.hashes = func() { // the scan has found b:1
			g.hashes = nil
			g.Prefixes.Invalidate("a:", late)
		}
		g.Prefixes.Invalidate("b:", g.clock.NowWrite())
		time.Sleep(5 * time.Second)
		for _, name := range []string{"a:1", "b:1"} {
			if _, held := g.store.Get(name); held {
				t.Errorf("%s is still there", name)
			}
		}
	})
}

func TestPrefixesAreInvalidatedManyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const prefixes = 100
		g := newGroup(t)
		old := g.clock.Now()
		for i := range prefixes {
			g.store.Set(fmt.Sprint(i, ":"), lru.Entry{Version: old})
		}
		for i := range prefixes {
			g.Prefixes.Invalidate(fmt.Sprint(i, ":"), g.clock.NowWrite())
		}
		for i := range prefixes {
			if !g.Prefixes.Hides(fmt.Sprint(i, ":"), old) {
				t.Errorf("%d: is served until the scan", i)
			}
		}
		if g.Prefixes.Hides("other", old) {
			t.Error("a key without such a prefix is removed as well")
		}
		time.Sleep(5 * time.Second)
		if left := g.store.Len(); left > 0 || g.Prefixes.MayHide(old) {
			t.Errorf("%d entries are left after the scan", left)
		}
	})
}

// fillWithPrefixes removes "0:", "1:" and so on, until there is no room.
func fillWithPrefixes(t *testing.T, g *group) {
	t.Helper()
	const least, most = 60_000, 70_000
	for i := range most {
		version := g.clock.NowWrite()
		if _, ok := g.Prefixes.Invalidate(fmt.Sprint(i, ":"), version); !ok {
			if i < least {
				t.Fatalf("no room for removal %d", i)
			}
			return
		}
	}
	t.Fatal("there is no limit")
}

func TestPrefixesAreForgottenAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		fillWithPrefixes(t, g)
		time.Sleep(time.Minute)
		if _, ok := g.Prefixes.Invalidate("one more", g.clock.NowWrite()); !ok {
			t.Error("there is no room after a minute")
		}
		if !g.Accepts(hash, "7:x", 1) {
			t.Error("the removal is still remembered")
		}
	})
}

// The scan of a large store can take longer than removals are remembered.
func TestPrefixIsNotForgottenBeforeItsScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		old := g.clock.Now()
		for _, name := range []string{"0:a", "0:b"} {
			g.store.Set(name, lru.Entry{Value: []byte("old"), Version: old})
		}
		resume := make(chan struct{})
		g.hashes = func() { <-resume } // the scan has found one of them
		fillWithPrefixes(t, g)
		time.Sleep(time.Minute)
		g.Prefixes.Invalidate("one more", g.clock.NowWrite())
		if !g.Prefixes.Hides("0:a", old) {
			t.Error("a removed entry is served again")
		}
		close(resume)
		time.Sleep(5 * time.Second)
		if left := g.store.Len(); left > 0 {
			t.Errorf("%d entries are left after the scan", left)
		}
		if _, ok := g.Prefixes.Invalidate("one more", g.clock.NowWrite()); !ok {
			t.Error("there is no room after the scan")
		}
	})
}

func TestPrefixesCountTowardsTheBudgetForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		empty := g.store.Bytes()
		for i := range 5000 {
			g.Prefixes.Invalidate(strconv.Itoa(i), g.clock.NowWrite())
		}
		if reserved := g.store.Bytes() - empty; reserved != g.store.MaxBytes()/8 {
			t.Errorf("%d bytes are reserved, want an eighth of the budget", reserved)
		}
		time.Sleep(keystate.MinVersionFor + time.Second)
		g.Prefixes.Invalidate("last", g.clock.NowWrite())
		if reserved := g.store.Bytes() - empty; reserved > 1<<10 {
			t.Errorf("%d bytes are still reserved", reserved)
		}
		time.Sleep(time.Second) // the scan ends
	})
}
