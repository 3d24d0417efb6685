package bench

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/p2pcache/p2pcache/scripts/bench/caches"
)

const (
	localKeys   = 100_000
	valueLength = 100
	ample       = 256 << 20 // bytes: more than localKeys take in any system
	settleEvery = 256       // Sets, while a cache is filled
)

var bareCaches = []caches.Kind{
	caches.P2PCache, caches.Otter, caches.Theine, caches.Ristretto, caches.Freecache, caches.Bigcache, caches.Groupcache,
}

// BenchmarkGet gets what the process holds itself. p2pcache and groupcache are called as programs
// call them, through a group of a distributed cache. The others are bare caches.
func BenchmarkGet(b *testing.B) {
	keys := keyNames(0, localKeys)
	sequence := draw(keys)
	for _, kind := range peerKinds {
		measureHits(b, kind, sequence, func() func(string) bool { return holdInPeer(b, kind, keys) })
	}
	for _, kind := range bareCaches {
		if kind.Name != p2pcache && kind.Name != caches.Groupcache.Name {
			measureHits(b, kind.Name, sequence, func() func(string) bool { return holdInCache(b, kind, keys).holds })
		}
	}
	if *ttlFlag > 0 {
		kind := caches.OtterWithTTL(*ttlFlag)
		measureHits(b, kind.Name, sequence, func() func(string) bool { return holdInCache(b, kind, keys).holds })
	}
}

// measureHits measures what hold returns, which reports whether a key was found.
func measureHits(b *testing.B, name string, sequence []string, hold func() func(string) bool) {
	if !takesPart(name) {
		return
	}
	b.Run("peer="+name, func(b *testing.B) {
		get, missed := hold(), 0
		for _, key := range sequence {
			if !get(key) {
				missed++
			}
		}
		if missed > len(sequence)/100 { // some caches refuse or forget a few
			b.Fatalf("%d of %d Gets found nothing", missed, len(sequence))
		}
		for _, callers := range []int{1, 2} {
			b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
				measureLocal(b, callers, func() {}, func(n int) func() error {
					at := &cursor{n: n * drawn / 2}
					return func() error {
						get(sequence[at.next()&(drawn-1)])
						return nil
					}
				})
			})
		}
	})
}

// cursor is where a caller is among its keys. It fills a cache line: two callers that wrote to the
// same line would measure how long they wait for each other.
type cursor struct {
	n int
	_ [56]byte
}

func (c *cursor) next() int {
	c.n++
	return c.n
}

// measureLocal reports the time and the allocations of calls within this process.
//
// After each turn, settle waits for the work that the cache has queued. That time does not count.
// But ristretto's queue lasts for longer than a turn, and would take a core from the next systems.
func measureLocal(b *testing.B, callers int, settle func(), caller func(n int) func() error) {
	l := newLoad(b, callers, caller)
	l.warmUp()
	settle()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range turns() {
		l.run()
		settle()
	}
	runtime.ReadMemStats(&after)
	l.report(float64(l.took), "ns/op")
	calls := float64(l.calls.Load())
	b.ReportMetric(math.Round(float64(after.TotalAlloc-before.TotalAlloc)/calls), "B/op")
	b.ReportMetric(math.Round(float64(after.Mallocs-before.Mallocs)/calls), "allocs/op")
}

func holdInPeer(b *testing.B, kind string, keys []string) func(string) bool {
	value := make([]byte, valueLength)
	p, err := newPeer(kind, peerConfig{group: uniqueGroup(), cacheBytes: ample, load: func(string) ([]byte, error) { return value, nil }})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(p.close)
	ctx := context.Background()
	for _, key := range keys {
		// The clone is what a request brings: a cache that is asked with the very string that it
		// holds need not read the key.
		if _, err := p.get(ctx, strings.Clone(key)); err != nil {
			b.Fatal(err)
		}
	}
	return func(key string) bool {
		length, err := p.get(ctx, key)
		return err == nil && length == valueLength
	}
}

// cacheOf is a cache that is measured.
type cacheOf struct{ caches.Cache }

func (c cacheOf) holds(key string) bool {
	_, ok := c.Get(key)
	return ok
}

// fill sets keys, each with a value of its own.
func (c cacheOf) fill(keys []string) {
	for i, key := range keys {
		c.Set(strings.Clone(key), make([]byte, valueLength))
		if i%settleEvery == 0 {
			c.Settle()
		}
	}
	c.Settle()
}

func newCache(b *testing.B, kind caches.Kind, entries int) cacheOf {
	limit := caches.Limit{Entries: entries}
	if kind.Name == p2pcache { // which knows no limit in entries
		limit = caches.Limit{Bytes: int64(entries) * bytesPerEntry}
	}
	c, err := kind.New(limit)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	return cacheOf{c}
}

func holdInCache(b *testing.B, kind caches.Kind, keys []string) cacheOf {
	c := newCache(b, kind, 4*len(keys))
	c.fill(keys)
	return c
}

// bytesPerEntry is what an entry of 16 and 100 bytes takes in p2pcache's store, at the most.
const bytesPerEntry = 150

// BenchmarkStore measures the bare caches: gets, gets with a set in ten calls, and sets of new keys
// into a full cache.
func BenchmarkStore(b *testing.B) {
	keys := keyNames(0, localKeys)
	sequence := draw(keys)
	for _, kind := range bareCaches {
		if !takesPart(kind.Name) {
			continue
		}
		b.Run("peer="+kind.Name, func(b *testing.B) {
			c, fresh := newCache(b, kind, 2*localKeys), 2*localKeys
			for _, load := range []string{"get", "mixed", "set-new"} {
				if load == "set-new" { // no earlier, because a full cache refuses keys of the Gets
					c.fill(keyNames(localKeys, 3*localKeys))
				}
				for _, callers := range []int{1, 2} {
					b.Run(fmt.Sprintf("load=%s/callers=%d", load, callers), func(b *testing.B) {
						if load != "set-new" {
							c.admit(b, keys)
						}
						measureLocal(b, callers, c.Settle, func(n int) func() error {
							fresh += 1 << 32 // enough for a caller
							return c.caller(load, n*drawn/2, fresh, sequence)
						})
						if load != "set-new" {
							reportHits(b, c, sequence)
						}
						if lossy, ok := c.Cache.(caches.Lossy); ok && load == "set-new" {
							reportDropped(b, lossy, callers, fresh+1<<31)
							c.Settle()
						}
					})
				}
			}
		})
	}
}

// admit sets keys until the cache holds all of them, because a miss takes less time than a hit.
func (c cacheOf) admit(b *testing.B, keys []string) {
	missing := keys
	for range 10 {
		c.fill(missing)
		if missing = slices.DeleteFunc(slices.Clone(keys), c.holds); len(missing) == 0 {
			return
		}
	}
	b.Fatalf("the cache does not admit %d of %d keys", len(missing), len(keys))
}

// reportHits reports how many Gets of the sequence are still hits after a measurement.
func reportHits(b *testing.B, c cacheOf, sequence []string) {
	hits := 0
	for _, key := range sequence {
		if _, ok := c.Get(key); ok {
			hits++
		}
	}
	b.ReportMetric(100*float64(hits)/float64(len(sequence)), "hits-%")
}

// reportDropped reports how many Sets of new keys a cache drops. It counts them apart from the
// timed Sets, which would be slower for it.
func reportDropped(b *testing.B, c caches.Lossy, callers, fresh int) {
	var dropped atomic.Int64
	l := newLoad(b, callers, func(n int) func() error {
		at := &cursor{n: fresh + n<<28}
		return func() error {
			if !c.TrySet(keyName(at.next()), make([]byte, valueLength)) {
				dropped.Add(1)
			}
			return nil
		}
	})
	l.during(func() { time.Sleep(5 * turnTime) })
	l.report(100*float64(dropped.Load()), "dropped-%")
}

// caller returns what a caller calls under a load. It gets keys from the i-th of the sequence on
// and sets new ones with the numbers from fresh on.
func (c cacheOf) caller(load string, i, fresh int, sequence []string) func() error {
	value := make([]byte, valueLength)
	at := &cursor{n: i}
	next := func() string { return sequence[at.next()&(drawn-1)] }
	switch load {
	case "get":
		return func() error {
			c.Get(next())
			return nil
		}
	case "mixed":
		return func() error {
			if key := next(); at.n%10 == 0 {
				c.Set(key, value)
			} else {
				c.Get(key)
			}
			return nil
		}
	}
	return func() error {
		c.Set(keyName(fresh+at.next()), make([]byte, valueLength))
		return nil
	}
}

// BenchmarkMemory fills caches, and measures the memory that an entry takes and the processor time
// of marking in one cycle of the garbage collector.
func BenchmarkMemory(b *testing.B) {
	entries := 1_000_000
	if testing.Short() {
		entries = 200_000
	}
	for _, kind := range bareCaches {
		if !takesPart(kind.Name) {
			continue
		}
		b.Run("peer="+kind.Name, func(b *testing.B) {
			limit := caches.Limit{Entries: entries}
			if kind.Name == p2pcache {
				limit = caches.Limit{Bytes: int64(entries) * 2 * bytesPerEntry} // nothing is evicted
			}
			before := resident(b)
			c, err := kind.New(limit)
			if err != nil {
				b.Fatal(err)
			}
			for from := 0; from < entries; from += localKeys {
				cacheOf{c}.fill(keyNames(from, localKeys))
			}
			after, marked := resident(b), markSeconds()
			runtime.GC()
			b.ReportMetric(1e9*(markSeconds()-marked), "mark-ns")
			b.ReportMetric(float64(after-before)/float64(c.Len()), "B/entry")
			b.ReportMetric(0, "ns/op") // of no interest
			c.Close()
		})
	}
}

func resident(b *testing.B) int {
	runtime.GC()
	debug.FreeOSMemory()
	self, err := procfs.Self()
	if err != nil {
		b.Fatal(err)
	}
	stat, err := self.Stat()
	if err != nil {
		b.Fatal(err)
	}
	return stat.ResidentMemory()
}

// markSeconds is the processor time that marking has taken, the help of idle cores included.
func markSeconds() float64 {
	times := []metrics.Sample{
		{Name: "/cpu/classes/gc/mark/assist:cpu-seconds"},
		{Name: "/cpu/classes/gc/mark/dedicated:cpu-seconds"},
		{Name: "/cpu/classes/gc/mark/idle:cpu-seconds"},
	}
	metrics.Read(times)
	sum := 0.0
	for _, t := range times {
		sum += t.Value.Float64()
	}
	return sum
}
