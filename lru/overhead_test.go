package lru_test

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/lru"
)

func TestIgnoreOverheadCountsOnlyKeysAndValues(t *testing.T) {
	for _, budget := range []int{8, 100, 20 << 10, 4 << 20} {
		c := newCache(t, lru.Config{MaxBytes: int64(budget), IgnoreOverhead: true})
		random, data := rand.New(rand.NewPCG(1, 2)), make([]byte, budget-8)
		for i := range 2000 {
			key, length := numbered(random.IntN(200)), len(data)>>random.IntN(16)
			before := c.Stats()
			if !set(c, key, lru.Entry{Value: data[:length]}) {
				t.Fatalf("%d bytes of %d were refused", length, budget)
			}
			var sum int64
			for key, e := range c.All() {
				sum += int64(len(key) + len(e.Value))
			}
			s := c.Stats()
			if _, ok := get(c, key); !ok || sum > int64(budget) || sum != c.Bytes() || sum != s.Owned.Bytes {
				t.Fatalf("found: %v, held: %d bytes of %d, Bytes = %d, Stats = %+v", ok, sum, budget, c.Bytes(), s)
			}
			if before.Owned.Bytes+int64(len(key)+length) <= int64(budget) && s.Evictions > before.Evictions {
				t.Fatalf("%d bytes evicted some of %d, with a budget of %d", length, before.Owned.Bytes, budget)
			}
			if i%500 == 0 {
				c.Purge()
			}
		}
	}
}

// The first store makes the banks of the index, while the others already use it.
func TestConcurrentFirstUsesOfACacheLoseNothing(t *testing.T) {
	for i := range 200 {
		c := newCache(t, lru.Config{IgnoreOverhead: i%2 == 0})
		var all sync.WaitGroup
		for w := range 4 {
			all.Go(func() {
				key := numbered(w)
				if _, ok := get(c, key); ok || remove(c, key) || len(c.Largest(1)) > 1 {
					t.Errorf("%s is there before Set", key)
				}
				set(c, key, value(key))
				if _, ok := get(c, key); !ok {
					t.Errorf("%s is missing after Set", key)
				}
			})
		}
		all.Wait()
	}
}
