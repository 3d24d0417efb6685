package lru

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// A Cache maps keys to entries within a memory limit. Create one with [New]. It is safe for
// concurrent use, and starts no goroutines, so it does not need to be closed.
//
// A TTL includes the time that the machine is suspended, and changes of the system time do not
// affect it. Reads never return an expired entry. Its memory is freed by later calls of Set, Stats
// and Len.
type Cache struct {
	clock       uptime.Clock // of the times in records
	versionBase uint64       // versions are stored relative to it

	resizing    sync.Mutex // held by Resize, which alone changes the limits; taken before all others
	maxBytes    atomic.Int64
	evictAbove  atomic.Int64 // the rest of maxBytes is left to the heap
	maxHotBytes atomic.Int64 // the share of maxBytes for hot copies

	ignoreOverhead bool
	hotFillsFree   bool
	hotShare       float64

	maxEntryBytes [2]atomic.Int64 // the most that key and value may take, for each Kind

	anyTTL atomic.Bool // whether a record with a TTL was ever stored
	full   atomic.Bool // whether memory is short: see hasRoom

	index       index // written under the mutex of the key's shard, read without a lock
	simulations policy.Simulations
	shards      []*shard

	queues         [queueCount]queue
	hotEntries     atomic.Int64 // including the popular ones
	popularEntries atomic.Int64
	ghostBytes     atomic.Int64 // of the ghosts and the recent misses of all shards
	outsideBytes   atomic.Int64 // the sum of all calls of Reserve, and the missCounts
	payload        atomic.Int64 // bytes of keys and values; counted only with ignoreOverhead
	reservations   reservations

	onEvict     atomic.Pointer[func(key string, e Entry)]
	replicas    atomic.Pointer[replicaRule] // nil if no entry is a replica
	competition atomic.Pointer[competition] // nil unless copies compete; never replaced

	changes *changes.Table // mostly nil; set while the mutexes of all shards are held

	isDraining atomic.Bool // see BeginDrain
}

// New returns an empty Cache, or an error that names the invalid field of config.
func New(config Config) (*Cache, error) {
	config = config.withDefaults()
	if err := config.validate(); err != nil {
		return nil, err
	}
	c := &Cache{
		versionBase:    uint64(time.Now().UnixNano()),
		ignoreOverhead: config.IgnoreOverhead,
		hotFillsFree:   config.HotFillsFree,
		hotShare:       config.HotShare,
		shards:         make([]*shard, shardsFor(config.MaxBytes)),
	}
	c.clock.Init()
	c.reservations.init()
	c.index.init(banksFor(config.MaxBytes))
	c.setLimits(config.MaxBytes)
	c.evictAbove.Store(c.usable(config.MaxBytes))
	if c.hotFillsFree {
		c.queues[hotQueue].minChunks = minHotChunksPerShard * len(c.shards)
		c.queues[popularQueue].minChunks = minHotChunksPerShard * len(c.shards)
	}
	for i := range c.shards {
		c.shards[i] = newShard(c, i)
	}
	return c, nil
}

// portion returns a share of a budget, at most 4 EiB. The bound keeps the conversion from float64
// from overflowing for the largest budgets.
func portion(bytes int64, share float64) int64 {
	return int64(min(float64(bytes)*share, 1<<62))
}

func (c *Cache) now() int64 { return int64(c.clock.Now()) }

// nowIfAnyTTL returns the time at which a record with this TTL is stored. It returns 0 as long as
// no record ever had a TTL: the time has no effect then, and reading the clock is slow.
func (c *Cache) nowIfAnyTTL(ttl time.Duration) int64 {
	if !c.anyTTL.Load() {
		if ttl == 0 {
			return 0
		}
		c.anyTTL.Store(true)
	}
	return c.now()
}

// Set stores e under key, replacing any previous entry, and reports whether e was accepted. It
// rejects an entry that has already expired, that would take more than [MaxEntryShare] of the
// budget, or that is a hot copy and exceeds the memory available to copies. A rejected Set evicts
// nothing, but still removes the previous entry for key, which is now stale.
//
// Set makes room before it stores e, so an accepted entry is present when Set returns. The
// exceptions are a concurrent call that evicts it, a budget that [Cache.Reserve] has used up, and a
// replica without room (see [Cache.LimitReplicas]).
//
// Set copies key and e.Value.
func (c *Cache) Set(key string, e Entry) bool { return c.set(key, &e, false) }

// SetProtected is like [Cache.Set] for an entry that cannot be reloaded, such as a session or a
// lock. Whether it is read or not, the entry is not evicted until a third of MaxBytes has been
// stored after it, counting each entry with its header and [EntryOverhead].
//
// The protection ends early only through a [Cache.Resize] that evicts, or a budget that is too
// small for that third plus the entry itself. Hot copies and replicas (see [Cache.LimitReplicas])
// are never protected.
func (c *Cache) SetProtected(key string, e Entry) bool { return c.set(key, &e, e.Kind == Owned) }

func (c *Cache) set(key string, e *Entry, protected bool) bool {
	popular := e.Kind == Hot && c.takePopular(key, e)
	lacksRoom := e.Kind == Hot && !popular && !c.copyFits(key, e)
	if e.TTL < 0 || !c.fits(key, e) || lacksRoom {
		c.Remove(key)
		return false
	}
	c.index.allocate()
	hash := c.index.hash(key)
	sh := c.shard(hash)
	cpu.Prefetch(unsafe.Pointer(sh))
	c.index.prefetch(hash)
	now := c.nowIfAnyTTL(e.TTL)
	var d draft
	d.init(key, e, now, c.versionBase)
	d.protected = protected
	d.popular = popular
	size := c.entryBytes(d.length, d.payload())
	if d.kind() == Owned {
		c.advanceProtection(size, protected)
	}
	if rule := c.replicas.Load(); rule != nil && d.kind() == Owned && rule.isReplica(key) {
		if !c.replicaFits(rule, size) {
			sh.evictAtOnce(hash, key, e, now)
			return true
		}
		d.replica, d.protected = true, false
	}
	if c.ignoreOverhead {
		c.evictForPayload(size, now)
	}
	sh.set(hash, key, &d, now)
	c.enforceLimits(now)
	return true
}

// Fits reports whether e is small enough to be stored under key. The result does not depend on the
// cache's contents, because Set evicts as much as it needs. With [Config.HotFillsFree], Set can
// still reject a hot copy that exceeds both HotShare and the memory that owned entries leave free.
func (c *Cache) Fits(key string, e Entry) bool { return c.fits(key, &e) }

func (c *Cache) fits(key string, e *Entry) bool {
	return int64(e.payload(key)) <= c.maxEntryBytes[e.Kind&flagHot].Load()
}

// Remove removes the entry for key, and reports whether there was one. After it returns, no Get
// finds an entry that was stored before the call.
func (c *Cache) Remove(key string) bool {
	hash := c.index.hash(key)
	sh := c.shard(hash)
	sh.lock()
	defer sh.mu.Unlock()
	m, ok := c.index.find(hash, key)
	if !ok {
		return false
	}
	now := c.now()
	sh.removeLocked(hash, &m, now)
	return !m.expired(now)
}

// BeginDrain says that all entries are about to be removed one by one. From then on, Remove frees
// only whole chunks of memory. Compacting them would copy each entry once more, on average.
func (c *Cache) BeginDrain() { c.isDraining.Store(true) }

// Purge removes all entries and frees their memory. Purged entries do not count as evictions.
func (c *Cache) Purge() {
	for i := range c.shards {
		c.shards[i].purge()
	}
	c.simulations.Clear()
	c.dropMissCounts()
	c.full.Store(false)
}

// Reserve charges memory that the caller holds outside the cache to the budget, and evicts entries
// to compensate. A negative number releases memory; Purge does not release it. With
// [Config.IgnoreOverhead], Reserve does nothing.
//
// Reserve never fails, so the caller must keep the total well below MaxBytes. It calls none of the
// caller's code, so the caller may hold any lock.
func (c *Cache) Reserve(bytes int64) {
	if c.ignoreOverhead {
		return
	}
	c.outsideBytes.Add(bytes)
	if bytes > 0 && !c.withinBudget() {
		c.enforceBudget(0, c.now())
	}
}

// MaxBytes returns the budget in bytes.
func (c *Cache) MaxBytes() int64 { return c.maxBytes.Load() }

const (
	// DefaultMaxBytes is the budget if Config.MaxBytes is zero: 64 MiB.
	DefaultMaxBytes = 64 << 20

	// MinMaxBytes is the smallest budget that New accepts: 2 KiB.
	MinMaxBytes = 2 << 10

	// DefaultHotShare is the share of the budget for hot copies if Config.HotShare is zero. One
	// eighth is the ratio of groupcache's hot cache to its main cache.
	DefaultHotShare = 1.0 / 8

	// DefaultKeptHotShare replaces DefaultHotShare if Config.HotFillsFree is set. If all keys are
	// equally popular, taking this share from the owned entries costs 0.4 percentage points of hit
	// ratio.
	DefaultKeptHotShare = 1.0 / 256

	// MaxEntryShare is the largest share of the budget that one entry may take. Set refuses larger
	// entries, because they would evict most of the cache.
	MaxEntryShare = 1.0 / 2

	// EntryOverhead is the number of bytes that an entry takes for indexing and eviction, in
	// addition to its key, its value and a header of 3 to 41 bytes.
	EntryOverhead = 18
)

// Config configures a [Cache]. The zero value of each field is a reasonable default.
type Config struct {
	// MaxBytes is the budget: the limit for all memory that grows with the cache's contents,
	// including keys, values, headers, the index, eviction metadata and fragmentation. Memory that
	// is waiting for garbage collection is not counted. If zero, DefaultMaxBytes. It must be at
	// least MinMaxBytes.
	MaxBytes int64

	// HotShare is the fraction of MaxBytes, above 0 and at most 1, that hot copies may take. Within
	// that share, an owned entry evicts copies only if no unprotected owned entry is left. If zero,
	// DefaultHotShare, or DefaultKeptHotShare with HotFillsFree.
	HotShare float64

	// HotFillsFree lets hot copies use all memory that owned entries do not need, and be as large
	// as owned entries. Under memory pressure, copies are evicted first, until only the most useful
	// ones remain within HotShare, unless [Cache.LetCopiesCompete] was called. It cannot be
	// combined with IgnoreOverhead.
	HotFillsFree bool

	// IgnoreOverhead counts only keys and values against MaxBytes and in Stats and Bytes, as
	// golang/groupcache does. The cache then uses more memory than MaxBytes. One owned entry may
	// take the whole budget, and MaxBytes may be as small as 1. The share of hot copies still
	// includes their overhead.
	IgnoreOverhead bool
}

func (c Config) withDefaults() Config {
	if c.MaxBytes == 0 {
		c.MaxBytes = DefaultMaxBytes
	}
	switch {
	case c.HotShare != 0:
	case c.HotFillsFree:
		c.HotShare = DefaultKeptHotShare
	default:
		c.HotShare = DefaultHotShare
	}
	return c
}

func (c Config) validate() error {
	least := int64(MinMaxBytes)
	if c.IgnoreOverhead {
		least = 1
	}
	if c.MaxBytes < least {
		return fmt.Errorf("lru: MaxBytes must be at least %d, got %d", least, c.MaxBytes)
	}
	if c.HotFillsFree && c.IgnoreOverhead {
		return errors.New("lru: HotFillsFree cannot be combined with IgnoreOverhead")
	}
	if !(c.HotShare > 0 && c.HotShare <= 1) { // this form also refuses NaN
		return fmt.Errorf("lru: HotShare must be greater than 0 and at most 1, got %v", c.HotShare)
	}
	return nil
}

// Kind says whether an entry is owned or a hot copy.
type Kind uint8

const (
	// Owned marks an entry that this process is responsible for. It is the default.
	Owned Kind = iota
	// Hot marks a near-cache copy of an entry that another member owns.
	Hot
)

// String returns "owned" or "hot".
func (k Kind) String() string {
	switch k {
	case Owned:
		return "owned"
	case Hot:
		return "hot"
	}
	return "Kind(" + strconv.Itoa(int(k)) + ")"
}

// Entry is what a Cache holds for a key.
type Entry struct {
	// Value is the value of the key. Set copies it. Get and All return a slice that is shared with
	// the cache and with other callers: it must not be modified.
	Value []byte

	// TTL is the remaining time to live. If zero, the entry does not expire. Set refuses an entry
	// with a negative TTL, because it has already expired.
	TTL time.Duration

	// Kind is Owned or Hot.
	Kind Kind

	// Absent records that the key is known not to exist (negative caching). Set ignores the Value
	// of such an entry.
	Absent bool

	// Version is caller-defined. The cache stores it without interpreting it.
	Version uint64

	// Mark is caller-defined. It takes memory only if it is not 0.
	Mark uint64

	// Tag is caller-defined. It takes memory only if it is not 0.
	Tag uint64
}

// payload returns the length of key and of the value that Set stores.
func (e *Entry) payload(key string) int {
	if e.Absent {
		return len(key)
	}
	return len(key) + len(e.Value)
}
