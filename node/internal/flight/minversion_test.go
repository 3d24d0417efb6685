package flight_test

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// A tombstone is a write of the keys with a hash.
type tombstone struct{ hash, version uint64 }

// writeKeys writes n keys that no earlier call with another seed has written.
func (g *group) writeKeys(seed uint64, n int) []tombstone {
	random, all := rand.New(rand.NewPCG(seed, 0)), make([]tombstone, n)
	for i := range all {
		all[i].hash = random.Uint64()
		all[i].version, _ = g.Invalidate(all[i].hash, key, 0, func(uint64) {})
	}
	return all
}

// remembered returns how many of some writes the group remembers.
func (g *group) remembered(writes []tombstone) (n int) {
	for _, w := range writes {
		if g.MinVersion(w.hash, key) == w.version {
			n++
		}
	}
	return n
}

func TestTheOldestTombstonesAreForgottenFirst(t *testing.T) {
	g := newGroup(t)
	empty := g.store.Bytes()
	writes := g.writeKeys(1, 50_000)
	if n := g.remembered(writes[50_000-300:]); n != 300 {
		t.Errorf("%d of the last 300 writes are remembered", n)
	}
	if n := g.remembered(writes[:45_000]); n != 0 {
		t.Errorf("%d of the first writes are remembered", n)
	}
	if n := g.remembered(writes); n < 1024 {
		t.Errorf("%d writes are remembered, want one for each KiB of the budget", n)
	}
	if reserved := g.store.Bytes() - empty; reserved != 16<<10 {
		t.Errorf("%d bytes are reserved, want a 32nd of the budget less 16 KiB", reserved)
	}
}

func TestOldTombstonesGiveTheirMemoryBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		empty := g.store.Bytes()
		g.writeKeys(1, 5000)
		for seed := range uint64(20) {
			time.Sleep(flight.MinVersionFor + time.Second)
			if n := g.remembered(g.writeKeys(2+seed, 100)); n != 100 {
				t.Fatalf("%d of 100 writes are remembered", n)
			}
		}
		if reserved := g.store.Bytes() - empty; reserved > 1<<10 {
			t.Errorf("%d bytes are still reserved", reserved)
		}
	})
}

func TestALateWriteDoesNotLowerATombstone(t *testing.T) {
	g := newGroup(t)
	writes := g.writeKeys(1, 500)
	for _, w := range writes {
		g.Invalidate(w.hash, key, w.version-1000, func(uint64) {})
	}
	if n := g.remembered(writes); n != len(writes) {
		t.Errorf("%d of %d writes are remembered", n, len(writes))
	}
}

func TestRemovedPrefixesCountTowardsTheBudgetForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		empty := g.store.Bytes()
		for i := range 5000 {
			g.InvalidatePrefix(strconv.Itoa(i), g.clock.NowWrite())
		}
		if reserved := g.store.Bytes() - empty; reserved != g.store.MaxBytes()/8 {
			t.Errorf("%d bytes are reserved, want an eighth of the budget", reserved)
		}
		time.Sleep(flight.MinVersionFor + time.Second)
		g.InvalidatePrefix("last", g.clock.NowWrite())
		if reserved := g.store.Bytes() - empty; reserved > 1<<10 {
			t.Errorf("%d bytes are still reserved", reserved)
		}
		time.Sleep(time.Second) // the scan ends
	})
}
