package lru

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

const (
	// A cache has one shard for each shardBytes of its budget, and at most maxShards. More shards
	// would hardly reduce lock contention, and each shard has chunks that are partly empty.
	shardBytes = 2 << 20
	maxShards  = 8
)

// The queues of a shard. Each is a log in shard.logs.
const (
	smallQueue = iota
	mainQueue
	hotQueue
	protectedQueue // owned entries that are evicted after all others: see protect.go
	replicaQueue   // owned entries that must not displace the others: see replicas.go
	popularQueue   // hot copies that may displace owned entries: see popular.go
	queueCount
)

// A shard holds the keys whose hashes end in the same bits. Writers to different shards do not wait
// for each other. Eviction considers all shards together.
type shard struct {
	// Stores change these all the time, so they share the first cache line.
	mu             sync.Mutex // guards the fields before reported
	stores         uint32
	generation     uint64 // changes whenever earlier results of index lookups become invalid
	owned          Usage
	usesSinceAging int // since frequencies of a bank were last halved
	evictions      uint64
	freedBytes     int // bytes of evicted victims that no admitted entry has used yet

	hot         Usage
	expirations uint64
	cursor      evictionCursor
	agedBanks   int           // how many times a bank's frequencies were halved
	lastSwept   sweepPosition // the last chunk that was checked for expired records
	lastSorted  sweepPosition // the last chunk that was checked for replicas
	ghosts      policy.Ghosts
	logs        [queueCount]log

	reported atomic.Int64 // copy of owned.Entries that other shards read; may be outdated

	misses atomic.Pointer[recentMisses] // replaced under mu; nil until the shard has had some stores

	cache  *Cache
	number int
	banks  int // how many banks of the index belong to it; guarded by mu
}

// An alignedShard fills ten cache lines, of which the shard begins the second. The allocator aligns
// objects of that size, and puts a header of 8 bytes before them.
type alignedShard struct {
	_ [64 - 8]byte
	shard
	_ [9*64 - unsafe.Sizeof(shard{})]byte
}

// shardsFor returns the number of shards for a budget. It is a power of two.
func shardsFor(maxBytes int64) int {
	n := min(max(maxBytes/shardBytes, 1), maxShards)
	return 1 << (bits.Len64(uint64(n)) - 1)
}

func newShard(c *Cache, number int) *shard {
	sh := &new(alignedShard).shard
	sh.cache, sh.number, sh.banks = c, number, int(c.index.bankCount.Load())/len(c.shards)
	for queue := range sh.logs {
		sh.logs[queue].queue = &c.queues[queue]
	}
	return sh
}

func (c *Cache) shard(hash uint64) *shard { return c.shards[hash&uint64(len(c.shards)-1)] }

// bank returns the i-th of the index banks that belong to sh, modulo their number.
func (sh *shard) bank(i int) *bank {
	return sh.cache.index.bank(uint64(i*len(sh.cache.shards) + sh.number))
}

func (sh *shard) purge() {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.unlinkAllLocked()
	for ch := range sh.logs[popularQueue].chunks() {
		sh.cache.popularEntries.Add(-int64(ch.live))
	}
	for queue := range sh.logs {
		for ch := range sh.logs[queue].chunks() {
			sh.dropChunkLocked(ch)
		}
	}
	sh.resizeGhostsLocked(0)
	sh.replaceMissesLocked(nil)
	sh.cache.hotEntries.Add(-int64(sh.hot.Entries))
	sh.cache.countPayload(-sh.owned.Bytes - sh.hot.Bytes)
	sh.cursor, sh.freedBytes, sh.usesSinceAging, sh.agedBanks, sh.lastSwept = evictionCursor{}, 0, 0, 0, sweepPosition{}
	sh.owned, sh.hot = Usage{}, Usage{}
	sh.generation++
}

func (sh *shard) resizeGhostsLocked(entries int) {
	before := sh.ghosts.Cost()
	sh.ghosts.Resize(entries)
	sh.cache.ghostBytes.Add(sh.ghosts.Cost() - before)
}

// lockSpins is how often lock tries to get the mutex before it blocks. That takes longer than most
// holders keep the mutex. A goroutine that blocks would run again much later.
const lockSpins = 4096

// lock locks sh.mu.
func (sh *shard) lock() {
	for range lockSpins {
		if sh.mu.TryLock() {
			return
		}
	}
	sh.mu.Lock()
}
