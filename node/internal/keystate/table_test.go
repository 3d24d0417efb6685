package keystate_test

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// FuzzMap compares a flightMap with a Go map. Each byte is one operation. There are fewer
// hashes than keys, so that some keys share a hash.
func FuzzMap(f *testing.F) {
	f.Add([]byte{1, 2, 3, 1 | 64, 2 | 128, 255, 7})
	many := make([]byte, 0, 256)
	for i := range 64 {
		many = append(many, byte(i))
	}
	f.Add(many)
	f.Fuzz(func(t *testing.T, steps []byte) {
		var table keystate.Map
		model := make(map[string]int)
		last := make(map[string]int)
		for _, step := range steps {
			key := strconv.Itoa(int(step & 63))
			hash := uint64(step&63) % 40 << 6
			switch step >> 6 {
			case 0, 1:
				model[key] = table.Put(hash, key)
				last[key] = model[key]
			case 2:
				if got, want := table.Remove(last[key]), model[key] != 0; got != want {
					t.Fatalf("the flight of %s was removed: %v, want %v", key, got, want)
				}
				delete(model, key)
			default:
				if step == 255 {
					table.Clear()
					clear(model)
				}
			}
			if got := table.Find(hash, key); got != model[key] {
				t.Fatalf("%s has flight %d, want %d", key, got, model[key])
			}
			if table.Len() != len(model) {
				t.Fatalf("%d flights, want %d", table.Len(), len(model))
			}
		}
	})
}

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

func TestTombstonesAreForgottenOldestFirst(t *testing.T) {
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
	if reserved := g.store.Bytes() - empty; reserved != 24<<10 {
		t.Errorf("%d bytes are reserved, want 3/64 of the budget less 24 KiB", reserved)
	}
}

func TestTombstonesGiveTheirMemoryBackWhenOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		empty := g.store.Bytes()
		g.writeKeys(1, 5000)
		for seed := range uint64(20) {
			time.Sleep(keystate.MinVersionFor + time.Second)
			if n := g.remembered(g.writeKeys(2+seed, 100)); n != 100 {
				t.Fatalf("%d of 100 writes are remembered", n)
			}
		}
		if reserved := g.store.Bytes() - empty; reserved > 1<<10 {
			t.Errorf("%d bytes are still reserved", reserved)
		}
	})
}

func TestTombstoneIsNotLoweredByALateWrite(t *testing.T) {
	g := newGroup(t)
	writes := g.writeKeys(1, 500)
	for _, w := range writes {
		g.Invalidate(w.hash, key, w.version-1000, func(uint64) {})
	}
	if n := g.remembered(writes); n != len(writes) {
		t.Errorf("%d of %d writes are remembered", n, len(writes))
	}
}
