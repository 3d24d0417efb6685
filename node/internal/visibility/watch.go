package visibility

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// A watch looks nothing up, so the eviction policies would take its entries for unused. It reads
// them again every useEvery, and whenever one part in useShare of the store was refilled.
const (
	useEvery = 10 * time.Second
	useShare = 64
)

// KeyValue is a key and a value that it may have.
type KeyValue struct{ Key, Value string }

// Watch tells in constant time that Gets of some keys would still be plain hits of the same values.
// It has no rules of its own: it only remembers for how long the verdicts on these entries hold. It
// is safe for concurrent use. Its times are those of Store.Now.
type Watch struct {
	// Each call of Holds reads these.
	store     *Store
	announced uint64        // the count of Store.Recheck before the first verdict
	verified  atomic.Uint64 // a count of changes at which the store had all values
	leased    atomic.Int64  // until then, no lease and no verdict ends by itself

	places    []changes.Place // one for each value
	fewPlaces [4]changes.Place

	until    time.Duration     // when the first verdict ends
	loans    []*nearcache.Loan // one for each owner of a copy
	fewLoans [2]*nearcache.Loan

	usedAt      atomic.Int64  // when the entries were last read
	usedAtCount atomic.Uint64 // the count of changes then

	values  []KeyValue
	version uint64 // if not 0, the only entry must have this version, whatever its value
}

// EnableWatches must be called before the first watch. Writes of the store are slower afterwards.
func (s *Store) EnableWatches() { s.changes = changes.Track(s.Cache) }

// Now returns the time for watches. It is the same for all stores of a node.
func (s *Store) Now() time.Duration { return time.Since(s.Started) }

// Watch returns a watch on some values, which the caller must not change afterwards. It returns
// those as unconfirmed that are no plain hits. The Watch is nil if there are any, or if an entry
// has changed during the call.
//
// Each value that it looks up counts as a Get. It looks up none that previous vouches for at the
// same index. previous may be nil, and need not hold any more.
func (s *Store) Watch(values []KeyValue, previous *Watch) (_ *Watch, unconfirmed []KeyValue) {
	w := new(Watch)
	now := w.begin(s, values)
	known := w.succeed(previous, now)
	isSettled := true
	var v Verdict
	for i, want := range values {
		if i < len(known.values) && known.values[i] == want && !s.changes.Since(known.verified, previous.places[i]) {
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

// begin prepares a zero Watch, and returns the time. All that it notes comes before the lookups.
func (w *Watch) begin(s *Store, values []KeyValue) (now time.Duration) {
	now, count := s.Now(), s.changes.Count()
	w.store, w.announced, w.until, w.values = s, s.Recheck.Announced(), now+expiry.MaxLife, values
	w.places, w.loans = slices.Grow(w.fewPlaces[:0], len(values)), w.fewLoans[:0]
	w.verified.Store(count)
	w.usedAtCount.Store(count)
	w.usedAt.Store(int64(now))
	return now
}

// vouched is values that were in the store at a count of changes, by verdicts that still hold.
type vouched struct {
	values   []KeyValue
	verified uint64
}

// succeed takes over the verdicts of another watch, unless they have ended.
func (w *Watch) succeed(previous *Watch, now time.Duration) vouched {
	if previous == nil || previous.store != w.store || previous.announced != w.announced || !previous.isLeased(now) {
		return vouched{}
	}
	w.until, w.loans = previous.until, append(w.loans, previous.loans...)
	w.usedAt.Store(previous.usedAt.Load())
	w.usedAtCount.Store(previous.usedAtCount.Load())
	return vouched{previous.values, min(previous.verified.Load(), w.verified.Load())}
}

// add notes the verdict on a key that was looked up after now. It returns false if the entry may
// have changed since begin.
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

// Holds reports whether each value was current at some time since now. It counts as a hit of each
// for their leases and for eviction. It allocates nothing, and is false for a nil Watch.
func (w *Watch) Holds(now time.Duration) bool {
	if w == nil || !w.isLeased(now) {
		return false
	}
	// The changes come last: the heartbeat that has renewed a lease may have revoked a copy.
	s := w.store
	return s.Recheck.Announced() == w.announced && (s.changes.Count() == w.verified.Load() || w.verify())
}

// Prefetch loads what Holds reads into the CPU's cache. w may be nil.
func (w *Watch) Prefetch() {
	const lines = 3
	if w != nil {
		cpu.PrefetchLines(unsafe.Pointer(w), lines)
	}
}

// HoldsAfterRenewal is Holds after a short wait for the leases that have ended. One heartbeat for
// each owner is cheaper than to fetch the values again.
func (w *Watch) HoldsAfterRenewal(ctx context.Context) bool {
	if w == nil || w.store.Recheck.Announced() != w.announced {
		return false
	}
	for _, loan := range w.loans {
		loan.AwaitLease(ctx)
	}
	return w.Holds(w.store.Now())
}

// isLeased reports whether no lease and no verdict has ended by itself.
func (w *Watch) isLeased(now time.Duration) bool {
	return int64(now) < w.leased.Load() || w.useLeases()
}

// useLeases is the slow part of isLeased. It notes when to look again.
func (w *Watch) useLeases() bool {
	now := w.store.Now()
	left := min(w.until-now, useEvery)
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

// verify is called after the store has changed. It looks up only the keys that may have.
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
	if count > w.usedAtCount.Load()+uint64(s.MaxBytes()/useShare/changes.BytesPerCount) {
		w.useEntries()
	}
	return true
}

// covers reports whether the store has a value, by a verdict that ends no sooner than the watch.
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
		if e, ok := s.Get(want.Key); ok && nearcache.IsCopy(&e) {
			s.Near.ReportHit(nearcache.Tag(e.Tag), want.Key)
		}
	}
}

// VersionWatch is a Watch on one version of a key. It replaces Gets of that key.
type VersionWatch struct {
	watch   Watch
	key     [1]KeyValue
	from    keystate.Source
	expires time.Duration // 0: never
}

// WatchVersion returns a watch on a version of a key, or nil unless that is a plain hit. It counts
// as no Get.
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

// Holds is Watch.Holds.
func (w *VersionWatch) Holds(now time.Duration) bool { return w != nil && w.watch.Holds(now) }

// Hit is Holds for a caller that serves the value then. It counts the Get, and returns what is left
// of the value's life. That is 0 if it does not expire.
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
