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
	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// A Cache maps keys to entries within a budget of bytes. Make one with New. All methods are safe
// for concurrent use. A Cache starts no goroutine, so it needs no Close.
//
// Time is read from the monotonic clock, so a change of the machine's clock does not affect expiry.
// No method returns an expired entry. Later calls of Set, Stats and Len free its memory.
type Cache struct {
	epoch       time.Time // zero of the clock that records use
	versionBase uint64    // versions are stored relative to it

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

	queues       [queueCount]queue
	hotEntries   atomic.Int64
	ghostBytes   atomic.Int64 // of the ghosts and the recent misses of all shards
	outsideBytes atomic.Int64 // the sum of all calls of Reserve
	payload      atomic.Int64 // bytes of keys and values; counted only with ignoreOverhead
	reservations reservations

	onEvict  atomic.Pointer[func(key string, e Entry)]
	replicas atomic.Pointer[replicaRule] // nil if no entry is a replica

	changes *changes.Table // mostly nil; set while the mutexes of all shards are held
}

// New returns an empty Cache, or an error that names the invalid field of config.
func New(config Config) (*Cache, error) {
	config = config.withDefaults()
	if err := config.validate(); err != nil {
		return nil, err
	}
	c := &Cache{
		epoch:          time.Now(),
		versionBase:    uint64(time.Now().UnixNano()),
		ignoreOverhead: config.IgnoreOverhead,
		hotFillsFree:   config.HotFillsFree,
		hotShare:       config.HotShare,
		shards:         make([]*shard, shardsFor(config.MaxBytes)),
	}
	c.reservations.init()
	c.index.init(banksFor(config.MaxBytes))
	c.setLimits(config.MaxBytes)
	c.evictAbove.Store(c.usable(config.MaxBytes))
	if c.hotFillsFree {
		c.queues[hotQueue].minChunks = minHotChunksPerShard * len(c.shards)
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

func (c *Cache) now() int64 { return int64(time.Since(c.epoch)) }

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

// Set stores e under key, replaces the previous entry, and reports whether it stored e. It refuses
// an entry that has already expired, that would take more than MaxEntryShare of the budget, or that
// is hot and larger than the memory that hot copies may take. If it refuses, it evicts nothing but
// still removes the previous entry of key, which is out of date.
//
// Set copies key and e.Value.
func (c *Cache) Set(key string, e Entry) bool { return c.set(key, &e, false) }

// SetProtected is Set for an entry that cannot be loaded again, such as a session or a lock. The
// entry is not evicted before a third of MaxBytes was stored after it, whether it is used or not.
// Each entry counts with its header and EntryOverhead. Only a Demote, a Resize that evicts, or a
// budget that is too small for that third and the entry itself, ends the protection earlier. A hot
// copy is not protected, nor is a replica of LimitReplicas.
func (c *Cache) SetProtected(key string, e Entry) bool { return c.set(key, &e, e.Kind == Owned) }

func (c *Cache) set(key string, e *Entry, protected bool) bool {
	if e.TTL < 0 || !c.fits(key, e) || e.Kind == Hot && !c.copyFits(key, e) {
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

// Fits reports whether e is small enough to be stored under key. It does not depend on what the
// cache holds, because Set evicts as much as needed. With Config.HotFillsFree, Set also refuses a
// hot copy that is larger than HotShare and than the memory that owned entries leave.
func (c *Cache) Fits(key string, e Entry) bool { return c.fits(key, &e) }

func (c *Cache) fits(key string, e *Entry) bool {
	return int64(e.payload(key)) <= c.maxEntryBytes[e.Kind&flagHot].Load()
}

// Remove removes the entry of key and reports whether there was one. After it has returned, no Get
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

// Demote marks the owned entry of key to be evicted before all others, however often it is used,
// and limits its remaining time to live to ttl. If ttl is 0 or negative, Demote removes the entry.
// It reports whether there was an owned entry. The next Set of key ends the demotion.
func (c *Cache) Demote(key string, ttl time.Duration) bool {
	hash := c.index.hash(key)
	sh := c.shard(hash)
	found := sh.requeue(hash, key, &sh.logs[demotedQueue], max(ttl, 0))
	c.enforceLimits(c.now())
	return found
}

// SetDemoted demotes the owned entry of key like Demote, or ends its demotion. Its time to live
// stays the same. It reports whether there was an owned entry.
func (c *Cache) SetDemoted(key string, demoted bool) bool {
	hash := c.index.hash(key)
	sh := c.shard(hash)
	into := &sh.logs[smallQueue]
	if demoted {
		into = &sh.logs[demotedQueue]
	}
	found := sh.requeue(hash, key, into, sameTTL)
	c.enforceLimits(c.now())
	return found
}

// Purge removes all entries and frees their memory. Purged entries do not count as evictions.
func (c *Cache) Purge() {
	for i := range c.shards {
		c.shards[i].purge()
	}
	c.simulations.Clear()
	c.full.Store(false)
}

// Reserve counts bytes towards MaxBytes that the user keeps outside the cache, and evicts to make
// room for them. A negative number gives bytes back. Purge does not. With Config.IgnoreOverhead,
// Reserve does nothing.
//
// Reserve never refuses, so the user must keep the sum well below MaxBytes. It calls no code of the
// user, who may therefore hold any lock.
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
	// equally popular, this share of the owned entries is 0.4 percentage points of the hit ratio.
	DefaultKeptHotShare = 1.0 / 256

	// MaxEntryShare is the largest share of the budget that one entry may take. Set refuses larger
	// entries, because they would evict most of the cache.
	MaxEntryShare = 1.0 / 2

	// EntryOverhead is how many bytes an entry takes in addition to its record, for its slot in the
	// index and its ghosts. The record consists of a header of 3 to 41 bytes, the key and the
	// value.
	EntryOverhead = 18
)

// Config holds the settings of a Cache. The zero value of each field is a good default.
type Config struct {
	// MaxBytes is the budget in bytes for all memory that grows with the content of the cache:
	// keys, values, headers, the index, ghosts of evicted entries, and unused space. Memory that
	// the garbage collector has not freed yet is not counted. If zero, DefaultMaxBytes. It must be
	// at least MinMaxBytes.
	MaxBytes int64

	// HotShare is the share of MaxBytes, above 0 and at most 1, that entries of kind Hot may take.
	// An owned entry evicts hot copies only if no unprotected owned entry is left. If zero,
	// DefaultHotShare, or DefaultKeptHotShare with HotFillsFree.
	HotShare float64

	// HotFillsFree lets hot copies take all memory that owned entries do not need, and be as large
	// as owned entries. If memory is short, copies are evicted first. Only the most useful ones
	// stay, within HotShare. It cannot be combined with IgnoreOverhead.
	HotFillsFree bool

	// IgnoreOverhead counts only keys and values against MaxBytes, as golang/groupcache does. So do
	// Stats and Bytes. The cache then takes more memory than MaxBytes. An owned entry may take the
	// whole budget, and MaxBytes may be as small as 1. The share of hot copies still includes their
	// overhead.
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
		return fmt.Errorf("lru: MaxBytes is %d, and must be at least %d", c.MaxBytes, least)
	}
	if c.HotFillsFree && c.IgnoreOverhead {
		return errors.New("lru: HotFillsFree cannot be combined with IgnoreOverhead")
	}
	if !(c.HotShare > 0 && c.HotShare <= 1) { // this form also refuses NaN
		return fmt.Errorf("lru: HotShare is %v, and must be above 0 and at most 1", c.HotShare)
	}
	return nil
}

// Kind says whether an entry is owned or a hot copy.
type Kind uint8

const (
	// Owned is the kind of an entry that the user of the cache owns.
	Owned Kind = iota
	// Hot is the kind of a copy of an entry that another member owns.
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

	// Absent says that the key is known not to exist. Set ignores the Value of such an entry.
	Absent bool

	// Version is chosen by the user of the cache. The cache stores it and does not interpret it.
	Version uint64

	// Mark is for the user of the cache, too. It takes memory only if it is not 0.
	Mark uint64

	// Tag is for the user of the cache, too. It takes memory only if it is not 0.
	Tag uint64
}

// payload returns the length of key and of the value that Set stores.
func (e *Entry) payload(key string) int {
	if e.Absent {
		return len(key)
	}
	return len(key) + len(e.Value)
}
