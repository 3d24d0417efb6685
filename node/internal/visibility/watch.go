package visibility

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// A watch does no lookups, so the eviction policies would consider its entries unused. It therefore
// rereads them once per useEvery, and whenever 1/useShare of the store has been rewritten.
const (
	useEvery = 10 * time.Second
	useShare = 64
)

// KeyValue is a key and a value that it may have.
type KeyValue struct{ Key, Value string }

// Watch checks in constant time that Gets of some keys would still be plain hits of the same
// values. It has no visibility rules, and only caches how long the verdicts on the entries are
// valid. It is safe for concurrent use. Its times are on the clock of Store.Now.
type Watch struct {
	// Each call of Holds reads these.
	store     *Store
	announced uint64        // Store.Recheck.Announced, read before the first verdict
	verified  atomic.Uint64 // the store's change count when it last had all the values
	leased    atomic.Int64  // no lease or verdict expires before this time

	places    []changes.Place // one for each value
	fewPlaces [4]changes.Place

	until    time.Duration     // when the earliest verdict expires
	loans    []*nearcache.Loan // one for each owner of a copy
	fewLoans [2]*nearcache.Loan

	usedAt      atomic.Int64  // when the entries were last read
	usedAtCount atomic.Uint64 // the store's change count at usedAt

	values  []KeyValue
	version uint64 // if not 0, the only entry must have this version, whatever its value
}

// EnableWatches must be called before the first watch. It makes writes to the store slower.
func (s *Store) EnableWatches() { s.changes = changes.Track(s.Raw) }

// Now returns the node's uptime, which is the clock of its watches, and of the TTLs of values that
// are kept outside Raw.
func (s *Store) Now() time.Duration { return s.Uptime.After(s.Authority.Since(s.Uptime.Started())) }

// Moment is the state of a store at some time.
type Moment struct {
	At    time.Time
	View  *peers.View
	count uint64 // of the store's changes
}

// Moment returns the present Moment. It needs EnableWatches.
func (s *Store) Moment() Moment {
	return Moment{At: time.Now(), View: s.Members.View(), count: s.changes.Count()}
}

// HasHeldSince reports whether the store is known to have had a value ever since a Moment.
func (s *Store) HasHeldSince(m Moment, want KeyValue) bool {
	e, ok := s.Raw.Peek(want.Key)
	return ok && string(e.Value) == want.Value && !s.changes.Since(m.count, s.changes.PlaceOf(want.Key))
}

// Watch returns a watch on the given values, which the caller must not modify afterwards. The
// values that are not plain hits are returned in unconfirmed. The Watch is nil if there are any, or
// if an entry changed during the call.
//
// Each lookup counts as a Get. Watch skips the lookup of a value that the watch previous has in
// about the same order, with a verdict that is still valid. That watch may be nil or outdated.
func (s *Store) Watch(values []KeyValue, previous *Watch) (_ *Watch, unconfirmed []KeyValue) {
	w := new(Watch)
	now := w.begin(s, values)
	known := w.succeed(previous, now)
	isSettled := true
	var v Verdict
	for _, want := range values {
		if i, ok := known.find(want); ok && !s.changes.Since(known.verified, previous.places[i]) {
			w.places = append(w.places, previous.places[i])
			continue
		}
		if !s.ReadChecked(want.Key, &v) || !w.isHit(want, &v) {
			unconfirmed = append(unconfirmed, want)
			continue
		}
		s.Meter.CountHit(v.From, want.Key)
		isSettled = w.add(want.Key, &v, now) && isSettled
	}
	if len(unconfirmed) > 0 || !isSettled {
		return nil, unconfirmed
	}
	return w, nil
}

// begin initializes a zero Watch, and returns Store.Now. It must be called before any lookup.
func (w *Watch) begin(s *Store, values []KeyValue) (now time.Duration) {
	now, count := s.Now(), s.changes.Count()
	w.store, w.announced, w.until, w.values = s, s.Recheck.Announced(), now+expiry.MaxLife, values
	w.places, w.loans = slices.Grow(w.fewPlaces[:0], len(values)), w.fewLoans[:0]
	w.verified.Store(count)
	w.usedAtCount.Store(count)
	w.usedAt.Store(int64(now))
	return now
}

// vouched lists values whose verdicts are still valid, and the change count when they were checked.
type vouched struct {
	values   []KeyValue
	verified uint64
	next     int // the index after that of the last key that was found
	missed   int // how many keys in a row were not found
}

// find returns the index of a value. It looks only a little beyond the last one, which is enough if
// a list has gained or lost an element.
func (k *vouched) find(want KeyValue) (index int, ok bool) {
	const reach = 4
	for _, from := range [...]int{k.next, k.next + k.missed} { // those keys were added, or replaced others
		for i := from; i < min(from+reach, len(k.values)); i++ {
			if k.values[i].Key == want.Key {
				k.next = i + 1
				k.missed = 0
				return i, k.values[i].Value == want.Value
			}
		}
	}
	k.missed++
	return 0, false
}

// succeed copies the verdicts of an earlier watch into w, unless they are no longer valid.
func (w *Watch) succeed(previous *Watch, now time.Duration) vouched {
	if previous == nil || previous.store != w.store || previous.announced != w.announced || !previous.isLeased(now) {
		return vouched{}
	}
	w.until, w.loans = previous.until, append(w.loans, previous.loans...)
	w.usedAt.Store(previous.usedAt.Load())
	w.usedAtCount.Store(previous.usedAtCount.Load())
	return vouched{values: previous.values, verified: min(previous.verified.Load(), w.verified.Load())}
}

// add records the verdict on a key. The now parameter must have been read before the key's lookup.
// It returns false if the entry may have changed since Watch.begin.
func (w *Watch) add(key string, v *Verdict, now time.Duration) (isSettled bool) {
	place := w.store.changes.PlaceOf(key)
	w.places, w.until = append(w.places, place), min(w.until, now+v.Lasts)
	if !w.hasLoan(v.Loan) {
		w.loans = append(w.loans, v.Loan)
	}
	return !w.store.changes.Since(w.verified.Load(), place)
}

func (w *Watch) isHit(want KeyValue, v *Verdict) bool {
	if w.version != 0 {
		return v.IsPlainHit() && v.Entry.Version == w.version
	}
	return v.IsPlainHit() && string(v.Entry.Value) == want.Value
}

func (w *Watch) hasLoan(loan *nearcache.Loan) bool {
	return loan == nil || slices.Contains(w.loans, loan)
}

// Holds reports whether each value was current at or after the time in the parameter now. It counts
// as a hit of each value for leases and eviction. It allocates nothing, and is false if w is nil.
func (w *Watch) Holds(now time.Duration) bool {
	if w == nil || !w.isLeased(now) {
		return false
	}
	// Check for changes last: the heartbeat that renewed a lease may also have revoked a copy.
	s := w.store
	return s.Recheck.Announced() == w.announced && (s.changes.Count() == w.verified.Load() || w.verify())
}

// Refutation returns a current entry that differs from the watched value of its key, if the store
// has one. w may be nil.
func (w *Watch) Refutation() (_ lru.Entry, ok bool) {
	if w == nil {
		return lru.Entry{}, false
	}
	s, verified := w.store, w.verified.Load()
	var v Verdict
	for i, place := range w.places {
		if s.changes.Since(verified, place) && s.PeekChecked(w.values[i].Key, &v) && v.IsPlainHit() && !w.isHit(w.values[i], &v) {
			return v.Entry, true
		}
	}
	return lru.Entry{}, false
}

// Prefetch loads what Holds reads into the CPU's cache. w may be nil.
func (w *Watch) Prefetch() {
	const lines = 3
	if w != nil {
		cpu.PrefetchLines(unsafe.Pointer(w), lines)
	}
}

// HoldsAfterRenewal is like Holds, but first waits briefly for expired leases to be renewed. One
// heartbeat for each owner is cheaper than fetching the values again.
func (w *Watch) HoldsAfterRenewal(ctx context.Context) bool {
	if w == nil || w.store.Recheck.Announced() != w.announced {
		return false
	}
	for _, loan := range w.loans {
		loan.AwaitLease(ctx)
	}
	return w.Holds(w.store.Now())
}

// isLeased reports whether all the watch's leases and verdicts are unexpired.
func (w *Watch) isLeased(now time.Duration) bool {
	return int64(now) < w.leased.Load() || w.useLeases()
}

// useLeases is the slow path of isLeased. It checks the member's lease and those of the copies, and
// updates w.leased. A renewal keeps the verdicts valid, unless Store.Recheck has announced
// otherwise.
func (w *Watch) useLeases() bool {
	now := w.store.Now()
	left := min(w.until-now, useEvery, w.store.Authority.ServesFor())
	for _, loan := range w.loans { // all of them, so that their heartbeats run in parallel
		left = min(left, loan.Use())
	}
	if left <= 0 {
		return false
	}
	w.leased.Store(int64(now + left))
	if now-time.Duration(w.usedAt.Load()) >= useEvery {
		w.useEntries()
	}
	return true
}

// verify reports whether the watch survives a store change. It rereads only possibly changed keys.
func (w *Watch) verify() bool {
	s := w.store
	verified, count := w.verified.Load(), s.changes.Count()
	isSettled := true
	for i, place := range w.places {
		if !s.changes.Since(verified, place) {
			continue
		}
		if !w.covers(w.values[i]) {
			return false
		}
		isSettled = isSettled && !s.changes.Since(count, place)
	}
	if isSettled {
		w.verified.Store(count)
	}
	if count > w.usedAtCount.Load()+uint64(s.Raw.MaxBytes()/useShare/changes.BytesPerCount) {
		w.useEntries()
	}
	return true
}

// covers reports whether the store has the wanted value, with a verdict that lasts until w.until.
func (w *Watch) covers(want KeyValue) bool {
	now := w.store.Now() // first: Lasts counts from the lookup
	var v Verdict
	if !w.store.PeekChecked(want.Key, &v) || !w.isHit(want, &v) {
		return false
	}
	return w.hasLoan(v.Loan) && now+v.Lasts >= w.until
}

// useEntries counts a use of each entry, here and at its owner.
func (w *Watch) useEntries() {
	s := w.store
	w.usedAt.Store(int64(s.Now()))
	w.usedAtCount.Store(s.changes.Count())
	for _, want := range w.values {
		if e, ok := s.Raw.Get(want.Key); ok && nearcache.IsCopy(&e) {
			s.Near.ReportHit(nearcache.Tag(e.Tag), want.Key)
		}
	}
}

// VersionWatch is a Watch on one version of a key. Callers use it instead of repeated Gets.
type VersionWatch struct {
	watch   Watch
	key     [1]KeyValue
	from    keystate.Source
	expires time.Duration // 0: never
}

// WatchVersion returns a watch on a version of a key, or nil unless the store has that version as a
// plain hit. It does not count as a Get.
func (s *Store) WatchVersion(key string, version uint64) *VersionWatch {
	var v Verdict
	if !s.PeekChecked(key, &v) || !v.IsPlainHit() || v.Entry.Version != version {
		return nil // so a value that cannot be watched costs no allocation
	}
	w := &VersionWatch{key: [1]KeyValue{{Key: key}}}
	w.watch.version = version
	now := w.watch.begin(s, w.key[:])
	if !s.PeekChecked(key, &v) || !w.watch.isHit(w.key[0], &v) || !w.watch.add(key, &v, now) {
		return nil
	}
	w.from = v.From
	if v.TTL > 0 {
		w.expires = now + min(v.TTL, expiry.MaxLife)
	}
	return w
}

// Holds reports whether the version is still current: see Watch.Holds.
func (w *VersionWatch) Holds(now time.Duration) bool { return w != nil && w.watch.Holds(now) }

// Hit is like Holds, for a caller that then serves the value. It counts a Get, and returns the
// value's remaining TTL, or 0 if the value does not expire.
func (w *VersionWatch) Hit(now time.Duration) (life time.Duration, ok bool) {
	if !w.Holds(now) {
		return 0, false
	}
	w.watch.store.Meter.CountHit(w.from, w.key[0].Key)
	if w.expires == 0 {
		return 0, true
	}
	return w.expires - now, true
}
