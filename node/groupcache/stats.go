package groupcache

import (
	"strconv"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node"
)

// AtomicInt is an int64 that is accessed atomically.
type AtomicInt int64

// Add adds n.
func (i *AtomicInt) Add(n int64) { atomic.AddInt64((*int64)(i), n) }

// Get returns the number.
func (i *AtomicInt) Get() int64 { return atomic.LoadInt64((*int64)(i)) }

// String returns the number in decimal.
func (i *AtomicInt) String() string { return strconv.FormatInt(i.Get(), 10) }

// Stats holds the counters of a group in this process.
type Stats struct {
	Gets           AtomicInt // all Gets, including those from peers
	CacheHits      AtomicInt // answered from this process's memory
	PeerLoads      AtomicInt // answered by a peer
	PeerErrors     AtomicInt // requests to a peer that failed or got no answer
	Loads          AtomicInt // Gets minus CacheHits
	LoadsDeduped   AtomicInt // Loads that remain after singleflight
	LocalLoads     AtomicInt // calls of the Getter that succeeded
	LocalLoadErrs  AtomicInt // calls of the Getter that failed
	ServerRequests AtomicInt // Gets received from peers
}

// CacheType selects one of a group's two caches.
type CacheType int

const (
	// MainCache holds the keys that this process owns.
	MainCache CacheType = iota + 1

	// HotCache is the near cache: it holds copies of hot keys that peers own.
	HotCache
)

// CacheStats is a snapshot of one of a group's caches.
type CacheStats struct {
	Bytes     int64 // of keys and values
	Items     int64
	Gets      int64 // lookups; as in golang/groupcache, a miss looks twice
	Hits      int64
	Evictions int64 // in a pool, MainCache counts the evictions of both caches
}

// CacheStats returns a snapshot of one of the group's caches. It also brings [Group.Stats] up to
// date.
func (g *Group) CacheStats(which CacheType) CacheStats {
	g.countServed()
	if !g.keeps || which != MainCache && which != HotCache {
		return CacheStats{}
	}
	main, alone, fetched := statsOf(g.pooled()), statsOf(g.alone.made.Load()), statsOf(g.fetched.made.Load())
	hits, hotHits := g.Stats.CacheHits.Get(), g.hotHits.Load()
	checkedItems, checkedBytes := g.checked.usage()
	s := CacheStats{
		Bytes:     main.Owned.Bytes + alone.Owned.Bytes + checkedBytes,
		Items:     int64(main.Owned.Entries+alone.Owned.Entries) + checkedItems,
		Evictions: int64(main.Evictions + alone.Evictions),
		Gets:      hits + g.Stats.Loads.Get() + g.Stats.LoadsDeduped.Get(), Hits: hits - hotHits,
	}
	if which == HotCache {
		return CacheStats{
			Bytes: main.Hot.Bytes + fetched.Owned.Bytes, Items: int64(main.Hot.Entries + fetched.Owned.Entries),
			Evictions: int64(fetched.Evictions), Gets: s.Gets - s.Hits, Hits: hotHits,
		}
	}
	return s
}

// statsOf returns the stats of a group, which may be nil.
func statsOf(g *node.Group) node.GroupStats {
	if g == nil {
		return node.GroupStats{}
	}
	return g.Stats()
}

// countServed adds to Stats what peers have asked the node for since the last call.
func (g *Group) countServed() {
	served := int64(statsOf(g.pooled()).Served)
	g.Stats.countServed(served-g.served.Swap(served), g.forPeers.loads.Swap(0))
}

// countServed counts Gets of peers. So many of them were loads.
func (s *Stats) countServed(gets, loads int64) {
	s.ServerRequests.Add(gets)
	s.Gets.Add(gets)
	s.Loads.Add(loads)
	s.CacheHits.Add(gets - loads)
}
