package lru_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

// A cache of limitedBytes holds about 950 entries of storeRun.
const limitedBytes = 1100 << 10

func startsWith(prefix string) func(string) bool {
	return func(key string) bool { return strings.HasPrefix(key, prefix) }
}

// storeRun stores values of 1000 bytes under numbered keys with a prefix.
func storeRun(c *lru.Cache, prefix string, from, to int) {
	e := lru.Entry{Value: make([]byte, 1000)}
	for i := from; i < to; i++ {
		c.SetProtected(prefix+numbered(i), e)
	}
}

func heldOfRun(c *lru.Cache, prefix string, from, to int) (n int) {
	for i := from; i < to; i++ {
		if _, ok := c.Peek(prefix + numbered(i)); ok {
			n++
		}
	}
	return n
}

func wantRun(t *testing.T, c *lru.Cache, prefix string, from, to int) {
	t.Helper()
	if n := heldOfRun(c, prefix, from, to); n != to-from {
		t.Errorf("%d of the keys %s%d to %d are held", n, prefix, from, to-1)
	}
}

func TestReplicasDisplaceNoOtherEntries(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: limitedBytes})
	c.LimitReplicas(0.1, startsWith("r"))
	storeRun(c, "r", 0, 900)
	wantRun(t, c, "r", 0, 900) // free memory is theirs
	for i := range 800 {
		storeRun(c, "p", i, i+1)
		storeRun(c, "r", 900+8*i, 900+8*(i+1))
	}
	wantRun(t, c, "p", 0, 800)
	wantRun(t, c, "r", 7200, 7300)
}

func TestAFullCacheKeepsTheNewestReplicas(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: limitedBytes})
	c.LimitReplicas(0.25, startsWith("r"))
	storeRun(c, "p", 0, 2000)
	storeRun(c, "r", 0, 1000)
	storeRun(c, "p", 2000, 4000)
	wantRun(t, c, "r", 780, 1000)
	wantRun(t, c, "p", 3700, 4000)
	if n := heldOfRun(c, "r", 0, 1000); n > 280 {
		t.Errorf("%d replicas take more than their share", n)
	}
}

func TestANewRuleAppliesToTheEntriesThatAreHeld(t *testing.T) {
	for name, before := range map[string]func(string) bool{"none": nil, "opposite": startsWith("p")} {
		t.Run(name, func(t *testing.T) {
			c := newCache(t, lru.Config{MaxBytes: limitedBytes})
			c.LimitReplicas(0.2, before)
			for i := range 480 {
				storeRun(c, "p", i, i+1)
				storeRun(c, "r", i, i+1)
			}
			c.LimitReplicas(0.2, startsWith("r"))
			storeRun(c, "p", 480, 730)
			storeRun(c, "r", 480, 3000)
			wantRun(t, c, "p", 0, 730)
			wantRun(t, c, "r", 2830, 3000)
		})
	}
}

func TestFormerReplicasAreEvictedLikeOtherEntries(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: limitedBytes})
	c.KeepFirstPolicy()
	c.LimitReplicas(0.5, startsWith("r"))
	storeRun(c, "r", 0, 900)
	c.LimitReplicas(0, nil)
	storeRun(c, "p", 0, 300)
	wantRun(t, c, "r", 300, 900)
	storeRun(c, "p", 300, 2000)
	wantRun(t, c, "p", 1100, 2000)
}

func TestALargeReplicaDisplacesNoOtherEntries(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: limitedBytes})
	c.LimitReplicas(0.1, startsWith("r"))
	storeRun(c, "p", 0, 700)
	storeRun(c, "r", 0, 1000)
	for _, size := range []int{limitedBytes / 5, limitedBytes * 2 / 5} {
		c.SetProtected("r", lru.Entry{Value: make([]byte, size)})
		if _, held := c.Peek("r"); held != (size == limitedBytes/5) {
			t.Errorf("a replica of %d bytes is held: %v", size, held)
		}
		wantRun(t, c, "p", 0, 700)
	}
}

func TestRulesMayChangeDuringStores(t *testing.T) {
	const maxBytes = 4 << 20
	c := newCache(t, lru.Config{MaxBytes: maxBytes})
	var all sync.WaitGroup
	for worker := range 3 {
		all.Go(func() {
			for i := range 6000 {
				key := fmt.Sprint(i%3, worker, i*i%2999)
				want := strings.Repeat(key, 1+i%400)
				c.SetProtected(key, lru.Entry{Value: []byte(want), TTL: time.Hour})
				if e, ok := c.Get(key); ok && string(e.Value) != want {
					t.Errorf("%q has another value", key)
				}
				switch i % 500 {
				case 100, 200, 300:
					c.LimitReplicas(0.3, startsWith(fmt.Sprint(i/100%3)))
				case 400:
					c.Remove(key)
				case 450:
					c.LimitReplicas(0, nil)
				}
			}
		})
	}
	all.Wait()
	n := 0
	for range c.All() {
		n++
	}
	if n != c.Len() || c.Bytes() > maxBytes {
		t.Errorf("found %d of %d entries, in %d bytes", n, c.Len(), c.Bytes())
	}
}
