// Package keystate holds a member's state for each key, apart from the entry in the store: running
// loads and fetches (flights), the minimum version, the borrowers, and waiting writes. The keys are
// sharded, and one lock guards all state of a shard. The package does no I/O.
//
// Each key has at most one current load from the origin and one fetch from a peer, which all
// callers share (singleflight). The result is stored unless the key was written meanwhile. A write
// detaches the key's flights: they continue for their waiters, but no new caller can join them.
//
// A Get that misses runs through these files:
//
//	fetch.go       Fetches.Do joins or runs a fetch from a peer
//	load.go        Caller.Do joins or starts a load, which usually runs on another goroutine
//	flight.go      what both share: how a flight begins, ends and stores its result
//
// A write runs through these:
//
//	write.go       Writes.Advance orders a write at the owner, and Table.Invalidate applies it
//	copies.go      the owner's Directory of borrowers, and how a borrower drops its copy
//
// The other files have one subject each:
//
//	table.go       Config, the shards, and their hash tables of flights
//	versions.go    the version of each key's last write, and which entries that rules out
//	tombstones.go  the hash table of those versions, and what it forgets
//	transit.go     the proof that a value from another member undoes no write
//	prefix.go      invalidations by prefix, and the scan that applies them to the store
//	lag.go         origins whose replicas lag behind their writes
//	many.go        the flights of a GetMany
//	run.go         one call of a Loader: who waits for it, and what it waits for
//	deadline.go    when the context of that call ends
//	stale.go       stale values in place of failed or late loads, and the backoff after a failure
//	supersede.go   loads whose inputs change while they run
//	reload.go      the results of reloading values that could not be decoded
package keystate

import (
	"cmp"
	"context"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/redact"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Config has the settings and dependencies of a Table, which its node and group provide.
type Config struct {
	Name      string          // of the group
	Context   context.Context // ends when the group is closed
	Tasks     *task.Scope
	Logger    zerolog.Logger
	Keys      *redact.Keys
	Authority *authority.Node
	Recheck   *recheck.Signal // notifies readers of holds and prefix invalidations
	Clock     *hlc.Clock
	Timeout   time.Duration // the initial timeout of a flight: see SetTimeout
	MaxTime   time.Duration // limits a flight that makes progress, if above Timeout
	Cache     *lru.Cache
	Hash      func(key string) uint64

	// SelfValidating is set if readers detect outdated values themselves. No write then detaches a
	// load whose inputs have changed: see supersede.go.
	SelfValidating bool

	// Inline and DropAfter are those of inner.Options.
	Inline    bool
	DropAfter time.Duration

	// Storing may be cancelled before Context. After that the table neither stores entries nor
	// scans the store, but flights continue for their waiters. It defaults to Context.
	Storing context.Context

	// Fetch requests f.Key from other members, and sets f.Outcome. Each fetch flight calls it.
	Fetch func(ctx context.Context, f *Fetch)

	// OriginLag is how long the origin may lag behind its writes: see lag.go. If it is zero,
	// MissedUntil is not called. MissedUntil returns the last time at which this member may have
	// missed a write: now if it still may, and zero if it never has.
	OriginLag   time.Duration
	MissedUntil func(now time.Time) time.Time
	IsElsewhere func(hash uint64) bool // reports whether the key's writes bypass this member

	// Stored is called after the value of a load was stored.
	Stored func(hash uint64, key string)

	// NoRoom is called, with the shard locked, if a value is too large for a store of size bytes.
	// It may be nil.
	NoRoom func(key string, bytes int, size int64)

	// Values returns the context whose values a Run has, given that of the caller that began it. If
	// nil, a Run has only the values with an Inherited key.
	Values func(caller context.Context) context.Context

	// Error converts an error of the flight itself, such as ErrClosed, for the flight's waiters.
	Error func(error) error
}

// Table has the state of the keys of a group. Its methods may be called concurrently.
type Table struct {
	cfg      Config
	timeout  atomic.Int64                  // in ns
	shards   [shards]atomic.Pointer[shard] // nil until they are used: see shard
	instants instants

	panicLines *rate.Limiter

	// These parts share the shards, so that one lock orders all that happens to a key.
	Fetches   Fetches
	Loads     Loads
	Writes    Writes
	Prefixes  Prefixes
	Holds     Holds
	Directory Directory
}

// Init prepares a Table. Call it before any other method, and do not copy the Table afterwards.
func (t *Table) Init(cfg Config) {
	t.cfg = cfg
	t.instants.zero = time.Now()
	t.panicLines = rate.NewLimiter(rate.Every(panicsEvery), panicBurst)
	t.SetTimeout(cfg.Timeout)
	t.cfg.Storing = cmp.Or(cfg.Storing, cfg.Context)
	t.Fetches.table = t
	t.Loads.table = t
	t.Loads.watchdog.group = cfg.Context
	t.Writes.table = t
	t.Prefixes.table = t
	t.Holds.table = t
	t.Directory.table = t
	t.Directory.seed = maphash.MakeSeed()
	t.Directory.everyone.Store(new(Slots))
	t.Fetches.unused.New = func() any { return new(fetchMemory) }
}

// Hash returns the hash of a key.
func (t *Table) Hash(key string) uint64 { return t.cfg.Hash(key) }

// SetTimeout sets the timeout of the flights that begin from now on.
func (t *Table) SetTimeout(d time.Duration) { t.timeout.Store(int64(d)) }

// Timeout returns the current timeout for new flights.
func (t *Table) Timeout() time.Duration { return time.Duration(t.timeout.Load()) }

// MaxTime returns how long a flight may take at most.
func (t *Table) MaxTime() time.Duration { return max(t.Timeout(), t.cfg.MaxTime) }

// Instant is a time on the monotonic clock of one Table. Unlike two readings of a coarse or
// simulated clock, two Instants are never equal, so they show which event came first.
type Instant time.Duration

type instants struct {
	zero time.Time
	last atomic.Int64
}

// Now returns an Instant that is positive, and later than all earlier ones.
func (t *Table) Now() Instant {
	c := &t.instants
	elapsed := int64(time.Since(c.zero))
	for {
		last := c.last.Load()
		now := max(last+1, elapsed)
		if c.last.CompareAndSwap(last, now) {
			return Instant(now)
		}
	}
}

// elapsed returns the time since Init. Unlike Now, it writes no shared memory.
func (t *Table) elapsed() time.Duration { return time.Since(t.instants.zero) }

const (
	// shards is the number of locks that the keys are spread over. Only misses and writes take
	// them.
	shards = 64

	// abandonGrace is how long callers wait after a load's deadline, so that the Loader can return
	// its own error.
	abandonGrace = 5 * time.Millisecond
)

// shard has the state of some of the keys. Its lock is also held while one of them is stored in the
// cache, so a check of this state and the change of the entry are one atomic step.
type shard struct {
	mu sync.Mutex // guards following; the atomics change under it, but are read without

	// newestWrite is at least the minimum version of every key in the shard, and never decreases.
	// So a value whose version is at least newestWrite needs no lookup in minVersions.
	newestWrite atomic.Uint64

	// fetching is at least the number of fetches that may still store a copy. It drops only after
	// the copy is stored, so DropCopy sees either a nonzero count or the copy.
	fetching atomic.Int32

	hasFailures atomic.Bool // false only if failures is empty

	// underway has at most one fetch and one load for each key. Only these can be joined, and only
	// their outcomes are stored. A write removes the flights of its key, so an outcome is stored
	// either before the write or not at all. Only an invalidation that a load has sent itself
	// leaves that load in place: see DropOlder.
	underway [numKinds]flightMap

	// superseded has each key's load that was detached because its inputs changed, and that still
	// runs: see supersede.go. It is allocated on first use.
	superseded map[string]*Flight

	// writes has a queue for each key whose writes could not finish under a single lock. Only the
	// write at the head proceeds. A write with OutOfTurn set bypasses the queue.
	writes waitingWrites

	// lent includes every member that may serve a copy of a key. No borrower is added to a key
	// while a write revokes its copies.
	lent directoryPart

	// minVersions has the version of each key's last write; prefix invalidations are in Prefixes.
	// Older entries are rejected for the duration MinVersionFor, or less if memory is short.
	minVersions minVersions

	reloads  reloads  // has no result from before the last write of its key
	failures failures // each applies only to the entry that its load failed to replace
	lags     lags     // empty unless Config.OriginLag is set

	// known includes each key for which this member has ever stored an owned value, or applied a
	// single-key write. It is allocated on first use.
	known filter
}

// shard returns the shard of a hash. A shard's index works as a hash too. Shards are allocated on
// first use, because a node may have thousands of groups with few keys.
func (t *Table) shard(hash uint64) *shard {
	at := &t.shards[hash%shards]
	if at.Load() == nil {
		at.CompareAndSwap(nil, new(shard))
	}
	return at.Load()
}

// lockShard returns the shard of a hash, which the caller must unlock.
func (t *Table) lockShard(hash uint64) *shard {
	s := t.shard(hash)
	s.mu.Lock()
	return s
}

// lockAll locks all shards until unlockAll.
func (t *Table) lockAll() {
	for i := range t.shards {
		t.lockShard(uint64(i))
	}
}

func (t *Table) unlockAll() {
	for s := range t.usedShards {
		s.mu.Unlock()
	}
}

// eachShard calls the function do with each shard in turn, while holding that shard's lock.
func (t *Table) eachShard(do func(*shard)) {
	for i := range t.shards {
		s := t.lockShard(uint64(i))
		do(s)
		s.mu.Unlock()
	}
}

// usedShards yields the shards that have been allocated.
func (t *Table) usedShards(yield func(*shard) bool) {
	for i := range t.shards {
		if s := t.shards[i].Load(); s != nil && !yield(s) {
			return
		}
	}
}

// flightMap holds at most one flight for each key. It is a hash table with intrusive chains: most
// flights last only one request, so adding and removing one must not allocate. The shard's lock
// guards it.
type flightMap struct {
	chains []*Flight // their number is a power of two
	count  int
}

const (
	// firstChains is the initial number of chains.
	firstChains = 16

	// The chains are doubled if there are fewer than chainsPerFlight for each flight. So most are
	// empty, and a lookup rarely reads a flight that is in the cache of another CPU.
	chainsPerFlight = 4
)

func (m *flightMap) find(hash uint64, key string) *Flight {
	if m.count == 0 {
		return nil
	}
	f := *m.chain(hash)
	for f != nil && (f.hash != hash || f.key != key) {
		f = f.next
	}
	return f
}

// add adds a flight for a key that has none.
func (m *flightMap) add(f *Flight) {
	if m.count*chainsPerFlight >= len(m.chains) {
		old := *m
		m.chains = make([]*Flight, max(firstChains, 2*len(old.chains)))
		for moved := range old.all {
			m.link(moved)
		}
	}
	m.link(f)
	m.count++
}

// all yields the flights. The caller may remove or relink the current one.
func (m *flightMap) all(yield func(*Flight) bool) {
	for _, f := range m.chains {
		for f != nil {
			next := f.next
			if !yield(f) {
				return
			}
			f = next
		}
	}
}

func (m *flightMap) link(f *Flight) {
	first := m.chain(f.hash)
	f.next, *first = *first, f
}

// remove removes a flight, and reports whether it was still there.
func (m *flightMap) remove(f *Flight) bool {
	if m.count == 0 {
		return false
	}
	for at := m.chain(f.hash); *at != nil; at = &(*at).next {
		if *at == f {
			*at, f.next = f.next, nil
			m.count--
			if f.kind == load && !f.ended {
				f.detached.Set()
			}
			return true
		}
	}
	return false
}

func (m *flightMap) removeKey(hash uint64, key string) {
	if f := m.find(hash, key); f != nil {
		m.remove(f)
	}
}

func (m *flightMap) removePrefix(prefix string) {
	for f := range m.all {
		if strings.HasPrefix(f.key, prefix) {
			m.remove(f)
		}
	}
}

// chain returns the head of the chain for hash. It ignores the lowest bits, which select the shard
// and so are the same for all keys in this map.
func (m *flightMap) chain(hash uint64) **Flight {
	return &m.chains[hash/shards&uint64(len(m.chains)-1)]
}

// prefetch loads the start of a chain into the CPU's cache.
func (m *flightMap) prefetch(hash uint64) {
	if len(m.chains) > 0 {
		cpu.Prefetch(unsafe.Pointer(m.chain(hash)))
	}
}
