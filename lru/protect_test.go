package lru_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/lru"
)

// readThrough gets a key, and stores it with store if it is missing. It returns the bytes stored.
func readThrough(c *lru.Cache, store func(string, lru.Entry) bool, key string, e lru.Entry) int64 {
	if _, ok := get(c, key); ok {
		return 0
	}
	store(key, e)
	return cost(key, e)
}

// A crawler's loop makes the cache choose the policy by frequency, which evicts new entries first.
func TestProtectionLastsForThirdOfBudget(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	for _, test := range testenv.First(1, []struct {
		name              string
		budget            int64
		shortest, longest int
	}{
		{"a small cache", 64 << 10, 100, 100},
		{"tiny values", 256 << 10, 1, 8},
		{"mixed sizes", 4 << 20, 1, 20 << 10},
		{"large values", 4 << 20, 100 << 10, 1 << 20},
		{"many shards", 16 << 20, 1, 4 << 10},
	}) {
		for _, crawlerProtects := range []bool{false, true} {
			t.Run(fmt.Sprint(test.name, "/", crawlerProtects), func(t *testing.T) {
				c := newCache(t, lru.Config{MaxBytes: test.budget})
				random, data := rand.New(rand.NewPCG(1, 2)), make([]byte, test.longest)
				entry := func() lru.Entry {
					return lru.Entry{Value: data[:test.shortest+random.IntN(test.longest-test.shortest+1)]}
				}
				crawl := c.Set
				if crawlerProtects {
					crawl = c.SetProtected
				}
				loop := int(test.budget * 3 / 2 / int64((test.shortest+test.longest)/2+30))
				var stored int64
				var storedAt []int64 // for each session
				for i, oldest := 0, 0; i < 12*loop; i++ {
					e := entry()
					// Each session is read once, just before its protection could end.
					for ; oldest < len(storedAt) && stored+cost(numbered(0), e)-storedAt[oldest] >= test.budget/3; oldest++ {
						if _, ok := get(c, numbered(-oldest-1)); !ok {
							t.Fatalf("session %d is missing after %d bytes", oldest, stored-storedAt[oldest])
						}
					}
					if i%20 != 0 {
						stored += readThrough(c, crawl, numbered(i%loop), e)
						continue
					}
					c.SetProtected(numbered(-len(storedAt)-1), e)
					stored += cost(numbered(0), e)
					storedAt = append(storedAt, stored)
				}
			})
		}
	}
}

func TestReplacingAProtectedEntryProtectsItAgain(t *testing.T) {
	const capacity = 1000
	c := newCache(t, lru.Config{MaxBytes: budgetFor(capacity, 8, 100)})
	e := lru.Entry{Value: make([]byte, 100)}
	for i := range 10 * capacity {
		if i%(capacity/4) == 0 {
			if i > 0 && !c.Remove("witness") {
				t.Fatalf("the entry is missing after %d stores", i)
			}
			c.SetProtected("witness", e)
			c.SetProtected("witness", e)
		}
		c.SetProtected(numbered(i), e)
	}
}

func TestUnusedProtectedEntriesYieldToLoads(t *testing.T) {
	const capacity = 1000
	c := newCache(t, lru.Config{MaxBytes: budgetFor(capacity, 8, 8)})
	for i := range capacity {
		c.SetProtected(numbered(i), value(numbered(i)))
	}
	fill(t, c, capacity, 4*capacity)
	if n := held(c, 0, capacity); n > 0 {
		t.Errorf("%d protected entries are left", n)
	}
}

func TestPopularProtectedEntriesWithstandAScan(t *testing.T) {
	const capacity = 1000
	c := newCache(t, lru.Config{MaxBytes: budgetFor(capacity, 8, 8)})
	for i := range 5 * capacity {
		c.SetProtected(numbered(i), value(numbered(i)))
		if i == 100 {
			held(c, 0, 100)
			held(c, 0, 100)
		}
	}
	if n := held(c, 0, 100); n < 90 {
		t.Errorf("%d of 100 entries withstood the scan", n)
	}
}

func TestConcurrentProtectedStoresStayAndKeepToTheBudget(t *testing.T) {
	const budget, writers, rounds, each = 4 << 20, 4, 16, 200
	c := newCache(t, lru.Config{MaxBytes: budget})
	e := lru.Entry{Value: make([]byte, 1000)}
	for round := range rounds {
		first := round * writers * each
		var all sync.WaitGroup
		for w := range writers {
			all.Go(func() {
				for i := range each {
					c.SetProtected(numbered(first+w*each+i), e)
				}
			})
		}
		all.Wait()
		for range 3 { // so they are popular when the next round begins
			if n := held(c, first, first+writers*each); n != writers*each || c.Bytes() > budget {
				t.Fatalf("round %d: %d of %d entries are held in %d bytes", round, n, writers*each, c.Bytes())
			}
		}
	}
}

// The keys that are missing are never stored again, so only the misses show that the policy is bad.
func TestThePolicyLearnsFromMisses(t *testing.T) {
	const capacity, later = 2000, 400
	c := newCache(t, lru.Config{MaxBytes: budgetFor(capacity, 8, 256)})
	e := lru.Entry{Value: make([]byte, 256)}
	for i := range 2 * capacity {
		set(c, numbered(-i-1), e)
		for range 3 {
			get(c, numbered(-i-1))
		}
	}
	found := 0
	for i := range 6 * capacity {
		set(c, numbered(i), e)
		if i >= later && held(c, i-later, i-later+1) == 1 && i >= 5*capacity {
			found++
		}
	}
	if found < capacity*9/10 {
		t.Errorf("%d of the last %d entries were found", found, capacity)
	}
}
