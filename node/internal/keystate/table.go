// Package keystate has all that a member knows of a key, besides its entry in the store: its loads
// and fetches, which are called flights, its minimum version, its borrowers and the writes that
// wait. One lock guards that for each shard of the keys. The package opens no connection.
//
// For each key, one load from the origin and one fetch from a peer run at a time, however many
// callers wait for them. What they bring is stored, unless the key was written meanwhile.
//
// A Get that misses takes its steps in the first two of these files, and a write in the next three:
//
//	flight.go     how a flight begins, ends and stores its result; Table.Fetch runs a fetch
//	load.go       Do and Follow for a load, which runs on a goroutine of its own
//	versions.go   what a write does to the store and to flights, and which versions count
//	write.go      one write at the key's owner, and how it waits without a goroutine
//	directory.go  who has copies of which keys
//	holds.go      removals of many keys that hold writes back
//	run.go        who waits for a load, and for what its Loader waits
//	silence.go    loads that may take long, as long as they make progress
//	table.go      the types, and the shards with their hash tables of flights
//	tombstones.go the version of the last write of each key, in bounded memory
//	standin.go    expired values in place of failed or late loads, and the pause after a failure
//	supersede.go  loads whose inputs have changed while they run
//	instant.go    the order of events on this member, such as the start of a call and of a load
//	private.go    flights that nobody can join, for answers that must not be shared
//	reload.go     the results of loading keys again
//	filter.go     sets of keys in a fixed amount of memory
//	many.go       the flights of a GetMany
//	prefix.go     removals by prefix, and the scan that applies them to the store
//	lag.go        origins that lag behind their writes
package keystate

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Answer is what is known of a key, and where it came from.
type Answer struct {
	Data    []byte
	TTL     time.Duration // the remaining time to live; 0: it does not expire
	Absent  bool          // the origin does not have the key, or nobody has Set it
	Due     bool          // it was read from the store shortly before the end of its TTL
	NoStore bool          // the origin forbids to keep it
	Private bool          // it is only for the caller that began its flight: see private.go
	From    Source
	Flags   uint32 // of a value that was written: see FlagsOf
	Touched uint32 // see transport.Response
	Version uint64 // orders it against writes: see versions.go
	Mark    uint64 // lru.Entry.Mark of a value that was loaded

	// Until is when the answer was last known to be current. If it is zero, each write detaches the
	// flight, so the answer is current for all who could join.
	Until time.Time

	// Began is no later than when the Loader was called for this answer. It is 0 if that is unknown,
	// as for a value that a member has held.
	Began Instant

	Decoded any // replaces Data in the answer of a load that never leaves the member
}

// MayNeedRefresh reports whether an answer is stale, or soon will be.
func (a *Answer) MayNeedRefresh() bool { return a.Due || a.From == FromStale }

// Covers reports whether the answer of a fetch is current for a caller that has joined the fetch.
// If not, a write may have returned after the owner read the key, and before that caller arrived.
func (a *Answer) Covers(arrived time.Time) bool { return a.Until.IsZero() || arrived.Before(a.Until) }

// Share returns data that came from an origin or from another member, as an Answer has them. They
// are not nil, and have no spare capacity, to which several callers would append.
func Share(data []byte) []byte {
	if data == nil {
		return []byte{}
	}
	return slices.Clip(data)
}

// Source is where an Answer came from.
type Source uint8

// The sources of an Answer.
const (
	FromLocal Source = iota
	FromCopy
	FromPeer
	FromOrigin
	FromStale
	FromPeerLoad // a peer that did not hold the key: it loaded the key, or failed to
	NumSources
)

var sourceNames = [NumSources]string{"local", "hot", "peer", "origin", "stale", "peer"}

// String returns the name that clients and other members see.
func (s Source) String() string { return sourceNames[s] }

// Outcome is what a flight brings: an answer or an error, and what the store should do with it.
type Outcome struct {
	Answer
	Err  error
	Keep *lru.Entry // to be stored; nil: nothing
	Drop bool       // if nothing is stored, the store's entry is to be removed

	Reloaded bool // the key was loaded again: see Table.Reloaded
}

// Fetch is one attempt to get a key from other members.
type Fetch struct {
	Hash uint64
	Key  string

	Since    time.Time // when the wait for the key began; SoftTimeout counts from then
	Began    time.Time
	Deadline time.Time

	Outcome
}

// NewFetch returns a Fetch that begins now, for a wait that began at since.
func (t *Table) NewFetch(hash uint64, key string, since, now time.Time) Fetch {
	return Fetch{Hash: hash, Key: key, Since: since, Began: now, Deadline: now.Add(t.MaxTime())}
}

// Result is the outcome of a Get.
type Result struct {
	Answer
	Err error
}

// Errors of flights. Callers get what Config.Error makes of them.
var (
	ErrClosed = errors.New("the node is closed")
	ErrGoexit = errors.New("the loader called runtime.Goexit")
)

// Config is what flights need of their node and group.
type Config struct {
	Name     string          // of the group
	Context  context.Context // ends when the group is closed
	Tasks    *task.Group
	Logger   zerolog.Logger
	Standing *standing.Node
	Recheck  *recheck.Signal // is told of holds and of removals by prefix
	Clock    *hlc.Clock
	Timeout  time.Duration // of a flight, until SetTimeout
	MaxTime  time.Duration // of a flight that makes progress, if longer than Timeout
	Cache    *lru.Cache
	Hash     func(key string) uint64

	// SelfValidating says that no write detaches a flight whose value is outdated: see
	// supersede.go.
	SelfValidating bool

	// Storing may end before Context. From then on nothing is stored or scanned, but flights go on
	// for those who wait for them. If it is nil, it is Context.
	Storing context.Context

	// Fetch is what fetch flights run. It fills in the Outcome.
	Fetch func(ctx context.Context, f *Fetch)

	// OriginLag is how long the origin may lag behind its writes: see lag.go. If it is zero,
	// MissedUntil is not called. That returns until when writes may have missed this node: now if
	// they still may, and zero if none has.
	OriginLag   time.Duration
	MissedUntil func(now time.Time) time.Time
	IsElsewhere func(hash uint64) bool // others hold these keys, and do not tell their writes

	// Stored is called after the value of a load was stored.
	Stored func(hash uint64, key string)

	// NoRoom is called, with a lock, if a value is too large for a Store of a size. It may be nil.
	NoRoom func(key string, bytes int, size int64)

	// Error turns an error of the flight itself into one for those who wait for it.
	Error func(error) error
}

// Table has the state of the keys of a group. Its methods may be called concurrently.
type Table struct {
	cfg     Config
	timeout atomic.Int64                  // in ns
	shards  [shards]atomic.Pointer[shard] // nil until they are used: see shard
	unused  sync.Pool                     // of *inline, to reuse their memory
	timers  sync.Pool                     // of *time.Timer, all stopped

	instants  instants
	removals  prefixRemovals // by prefix
	holds     holds
	directory directory
}

// Init prepares a Table. Call it before any other method.
func (t *Table) Init(cfg Config) {
	t.cfg = cfg
	t.instants.zero = time.Now()
	t.SetTimeout(cfg.Timeout)
	t.cfg.Storing = cmp.Or(cfg.Storing, cfg.Context)
	t.directory.seed = maphash.MakeSeed()
	t.directory.everyone.Store(new(Slots))
	t.unused.New = func() any { return new(inline) }
}

// Hash returns the hash of a key.
func (t *Table) Hash(key string) uint64 { return t.cfg.Hash(key) }

// SetTimeout sets the timeout of the flights that begin from now on.
func (t *Table) SetTimeout(d time.Duration) { t.timeout.Store(int64(d)) }

// Timeout returns what SetTimeout has set.
func (t *Table) Timeout() time.Duration { return time.Duration(t.timeout.Load()) }

// MaxTime returns how long a flight may take at most.
func (t *Table) MaxTime() time.Duration { return max(t.Timeout(), t.cfg.MaxTime) }

const (
	// shards is the number of locks that the keys are spread over. Only misses and writes take
	// them.
	shards = 64

	// abandonGrace is how long a Loader whose time is up may take to return its own error. Then its
	// callers stop waiting.
	abandonGrace = 5 * time.Millisecond
)

// shard has the state of some of the keys.
type shard struct {
	mu sync.Mutex // guards following; also held while an entry is stored

	newestWrite atomic.Uint64 // no write is newer; raised while mu is held, but read without
	fetching    atomic.Int32  // fetches that may still store a copy, or more; changed while mu is held
	hasFailures atomic.Bool   // failures has a map; set while mu is held, but read without

	// underway has the flights that can be joined, and whose outcome may be stored. A write of a
	// key removes the key's flights. Because mu is held when an outcome is stored, it is stored
	// either before the write or not at all.
	underway [numKinds]flightMap

	// superseded has the load of each key that still runs beside the one in underway. It is nil
	// until there is one.
	superseded map[string]*Flight

	writes      writes
	lent        directoryPart
	minVersions minVersions
	reloads     reloads
	failures    failures
	lags        lags

	// received has the keys of which copies have come back while this node hands over its own. It
	// is nil at other times. Two members whose rings differ may give a key to each other. Then
	// neither may drop it. A key that is in the filter by chance stays too, and is handed over
	// again.
	received filter

	// known has the keys of which this node has ever stored a value or seen a write. It is nil
	// until there is one.
	known filter
}

// shard returns the shard of a hash. The numbers of the shards are hashes too. A shard is made when
// it is first used, because a node may have thousands of groups with few keys.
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

// eachShard calls do with each shard, while that is locked.
func (t *Table) eachShard(do func(*shard)) {
	for i := range t.shards {
		s := t.lockShard(uint64(i))
		do(s)
		s.mu.Unlock()
	}
}

// usedShards yields the shards that were made.
func (t *Table) usedShards(yield func(*shard) bool) {
	for i := range t.shards {
		if s := t.shards[i].Load(); s != nil && !yield(s) {
			return
		}
	}
}

// IsLoading reports whether a key is being loaded for whose hash is returns true.
func (t *Table) IsLoading(is func(hash uint64) bool) bool {
	return slices.ContainsFunc(t.loads(), func(f *Flight) bool { return is(f.hash) })
}

// loads returns the load flights that can be joined.
func (t *Table) loads() (all []*Flight) {
	for s := range t.usedShards {
		s.mu.Lock()
		all = slices.AppendSeq(all, s.underway[load].all)
		s.mu.Unlock()
	}
	return all
}

// flightMap holds at most one flight for each key. It is a hash table whose chains run through the
// flights themselves. Most flights last no longer than a request, so to add and to remove one must
// cost next to nothing. The shard's lock guards it.
type flightMap struct {
	chains []*Flight // their number is a power of two
	count  int
}

const (
	// firstChains is how many chains there are at first.
	firstChains = 16

	// The chains are doubled if there are fewer than chainsPerFlight for each flight. So most are
	// empty, and a lookup rarely reads a flight that is in the cache of another processor.
	chainsPerFlight = 4
)

// find returns the flight of a key, or nil if there is none.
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

// all yields the flights. The caller may remove the one that it has got, or link it elsewhere.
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
			if f.kind == load && !f.ended && f.detached != nil {
				close(f.detached)
			}
			return true
		}
	}
	return false
}

// removeKey removes the flight of a key, if there is one.
func (m *flightMap) removeKey(hash uint64, key string) {
	if f := m.find(hash, key); f != nil {
		m.remove(f)
	}
}

// removePrefix removes the flights of all keys that begin with a prefix.
func (m *flightMap) removePrefix(prefix string) {
	for f := range m.all {
		if strings.HasPrefix(f.key, prefix) {
			m.remove(f)
		}
	}
}

// chain returns the chain of the keys with hash. The lowest bits of the hash have already chosen
// the shard, so they are left out.
func (m *flightMap) chain(hash uint64) **Flight {
	return &m.chains[hash/shards&uint64(len(m.chains)-1)]
}

// prefetch loads the start of a chain into the processor's cache.
func (m *flightMap) prefetch(hash uint64) {
	if len(m.chains) > 0 {
		cpu.Prefetch(unsafe.Pointer(m.chain(hash)))
	}
}
