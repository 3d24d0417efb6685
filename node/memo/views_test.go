package memo_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/memo"
)

// chain has one cache, in which each key is built from the next one, and the last from row 0.
type chain struct {
	*cluster
	links []*memo.Cache[int, int]
	loads atomic.Int64
}

const chainLength = 8

// withChain runs a test with a shared cache and with a Local one, whose values are all cached.
func withChain(t *testing.T, test func(t *testing.T, c *chain)) {
	t.Helper()
	for _, isLocal := range []bool{false, true} {
		t.Run(fmt.Sprint("Local ", isLocal), func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, in *cluster) {
				c := &chain{cluster: in}
				c.links = caches(in, "links", func(i int) memo.Config[int, int] {
					return memo.Config[int, int]{Local: isLocal, Load: func(ctx context.Context, key int) (int, error) {
						c.loads.Add(1)
						if key%chainLength == chainLength-1 {
							return c.db.row(ctx, 0)
						}
						return c.links[i].Get(ctx, key+1)
					}}
				})
				for _, links := range c.links {
					must(links.Get(t.Context(), 0))(t)
				}
				test(t, c)
			})
		})
	}
}

// get gets the first key of a chain.
func (c *chain) get(member, chain int, timeout time.Duration) (int, error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	c.loads.Store(0)
	got, err := c.links[member].Get(ctx, chain*chainLength)
	if loads := c.loads.Load(); loads > 2*chainLength {
		c.t.Errorf("%d loads for a chain of %d", loads, chainLength)
	}
	return got, err
}

// awaitEndOfLease cuts a member off, and returns while it still expects another lease.
func (c *chain) awaitEndOfLease(member int) {
	c.net.Cut(func(from, to netip.Addr) bool { return (from == addressOf(member)) != (to == addressOf(member)) })
	for hook.Of(c.nodes[member]).View().HasLease {
		time.Sleep(time.Millisecond)
	}
	time.Sleep(1200 * time.Millisecond) // until then, it may send requests to the silent owners
}

func TestAGetReadsThroughInTimeWhileALeaseIsExpected(t *testing.T) {
	withChain(t, func(t *testing.T, c *chain) {
		c.awaitEndOfLease(0)
		for want := 2; !c.nodes[0].Stats().NoQuorum || want < 4; want++ {
			c.db.rows.Store(0, want)
			if got, err := c.get(0, 0, 200*time.Millisecond); got != want || err != nil {
				t.Fatalf("got %d, %v; want %d", got, err, want)
			}
		}
	})
}

func TestAFailedLoadIsNotRepeatedWithoutALease(t *testing.T) {
	withChain(t, func(t *testing.T, c *chain) {
		c.awaitEndOfLease(0)
		c.db.isDown.Store(true)
		c.db.queries.Store(0)
		if _, err := c.get(0, 0, 200*time.Millisecond); !errors.Is(err, errDown) || c.db.queries.Load() != 1 {
			t.Errorf("got %v after %d queries, want the error of one", err, c.db.queries.Load())
		}
	})
}

func TestGetsSucceedWhileTheOwnerOfTheirTagsIsReplaced(t *testing.T) {
	for _, deadline := range []time.Duration{200 * time.Millisecond, 5 * time.Second} {
		withChain(t, func(t *testing.T, c *chain) {
			c.check(c.nodes[2].Close())
			for n, end := 0, time.Now().Add(5*time.Second); time.Now().Before(end); n++ {
				if got, err := c.get(n%2, n/2, deadline); got != 1 || err != nil {
					t.Errorf("within %v: got %d, %v at %v before the end", deadline, got, err, time.Until(end))
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
}
