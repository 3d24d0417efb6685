package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

const (
	tenants       = 50 // each has a prefix
	prefixCallers = 4
	prefixPause   = 200 * time.Microsecond // between the Gets of a caller
)

// BenchmarkRemovePrefix gets keys of a group with five million entries while nothing else happens,
// and while a fiftieth of them is removed by its prefix. The two take turns, so that what disturbs
// the machine disturbs both. It fails if a Get returns what was removed before.
func BenchmarkRemovePrefix(b *testing.B) {
	entries, rounds := 5_000_000, 7
	if testing.Short() {
		entries, rounds = 200_000, 1
	}
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			c := newPrefixCluster(b, nodes, entries/tenants)
			alone, removing := c.measure(b, rounds)
			report(b, "nothing", alone)
			report(b, "removing", removing)
		})
	}
}

func report(b *testing.B, while string, took []latency) {
	b.Run("while="+while+"/peer="+p2pcache, func(b *testing.B) {
		b.ReportMetric(median(took, func(l latency) int64 { return l.get }), "p99-ns")
		b.ReportMetric(median(took, func(l latency) int64 { return l.late }), "late-p99-ns")
		b.ReportMetric(0, "ns/op") // of no interest
	})
}

// latency has the 99th percentiles of some Gets, in nanoseconds.
type latency struct {
	get  int64 // from the call to its end
	late int64 // from when the call was due: this includes the wait for a processor
}

func median(all []latency, of func(latency) int64) float64 {
	values := make([]int64, len(all))
	for i, l := range all {
		values[i] = of(l)
	}
	slices.Sort(values)
	return float64(values[len(values)/2])
}

// prefixCluster is a group of keys that belong to tenants.
type prefixCluster struct {
	nodes  []*node.Node
	groups []*node.Group
	each   int          // the number of keys of each tenant
	state  atomic.Int64 // of the origin: how often a tenant was removed
}

func newPrefixCluster(b *testing.B, nodes, each int) *prefixCluster {
	c := &prefixCluster{nodes: nodetest.Start(b, nodes), each: each}
	c.groups = nodetest.Group(b, c.nodes, uniqueGroup(), node.GroupConfig{
		MaxBytes: int64(2 * tenants * each * bytesPerEntry / nodes), HotTTL: -1,
		LoadMany: func(_ context.Context, keys []string) (map[string]node.Value, error) {
			values := make(map[string]node.Value, len(keys))
			for _, key := range keys {
				values[key] = node.Value{Data: fmt.Appendf(nil, "%0*d", valueLength, c.state.Load())}
			}
			return values, nil
		},
	})
	for tenant := range tenants {
		c.load(b, tenant)
	}
	return c
}

func prefixOf(tenant int) string { return fmt.Sprintf("tenant%02d:", tenant) }

// load gets all keys of a tenant. It fails if a value is older than the last removal.
func (c *prefixCluster) load(b *testing.B, tenant int) {
	want := fmt.Sprintf("%0*d", valueLength, c.state.Load())
	for from := 0; from < c.each; from += node.DefaultMaxLoadKeys {
		keys := keyNames(from, min(node.DefaultMaxLoadKeys, c.each-from))
		for i := range keys {
			keys[i] = prefixOf(tenant) + keys[i]
		}
		values, err := c.groups[0].GetMany(context.Background(), keys)
		if err != nil || len(values) != len(keys) {
			b.Fatalf("%d of %d values, %v", len(values), len(keys), err)
		}
		for key, v := range values {
			if v.String() != want {
				b.Fatalf("%s is %s after removal %s", key, v, want)
			}
		}
	}
}

func (c *prefixCluster) entries() (n int) {
	for _, member := range c.nodes {
		n += member.Stats().Groups[0].Owned.Entries
	}
	return n
}

// measure returns the latencies of each round: alone, and while a tenant is removed. Both take
// equally long, because callers that fall behind are later and later.
func (c *prefixCluster) measure(b *testing.B, rounds int) (alone, removing []latency) {
	for round := range rounds {
		tenant := tenants/2 + round%(tenants/2) // the others are asked for
		began := time.Now()
		removing = append(removing, c.getWhile(b, func() { c.remove(b, tenant) }))
		took := time.Since(began)
		c.load(b, tenant)
		alone = append(alone, c.getWhile(b, func() { time.Sleep(took) }))
		b.Logf("round %d: %v, %+v alone, %+v while removing", round, took, alone[round], removing[round])
	}
	return alone, removing
}

// remove removes a tenant, and returns when its entries are gone from the memory of all nodes.
// The scan for them gives way to other work, so it has no time limit. But it must not stall.
func (c *prefixCluster) remove(b *testing.B, tenant int) {
	left := c.entries() - c.each
	c.state.Add(1)
	if err := c.groups[0].RemovePrefix(context.Background(), prefixOf(tenant)); err != nil {
		b.Error(err)
	}
	for held, since := c.entries(), time.Now(); held > left; time.Sleep(5 * time.Millisecond) {
		if now := c.entries(); now < held {
			held, since = now, time.Now()
		} else if time.Since(since) > time.Minute {
			b.Fatalf("none of %d removed entries has gone for a minute", held-left)
		}
	}
}

// getWhile has callers get keys at a steady rate while something else runs.
func (c *prefixCluster) getWhile(b *testing.B, run func()) latency {
	var over atomic.Bool
	var callers errgroup.Group
	var mu sync.Mutex // guards the histograms
	gets, lates := hdrhistogram.New(1, int64(time.Minute), 3), hdrhistogram.New(1, int64(time.Minute), 3)
	for range prefixCallers {
		callers.Go(func() error {
			for due := time.Now(); !over.Load(); due = due.Add(prefixPause) {
				time.Sleep(time.Until(due))
				key := prefixOf(rand.IntN(tenants/2)) + keyName(rand.IntN(c.each))
				began := time.Now()
				if _, err := c.groups[0].Get(context.Background(), key); err != nil {
					return err
				}
				ended := time.Now()
				mu.Lock()
				_, _ = gets.RecordValue(int64(ended.Sub(began))), lates.RecordValue(int64(ended.Sub(due)))
				mu.Unlock()
			}
			return nil
		})
	}
	run()
	over.Store(true)
	if err := callers.Wait(); err != nil {
		b.Fatal(err)
	}
	return latency{gets.ValueAtQuantile(99), lates.ValueAtQuantile(99)}
}
