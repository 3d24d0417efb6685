// Package load gets a missing key for the member that should hold it: from its previous holders, or
// else from the origin. Package keystate makes concurrent callers share a load, and stores its
// outcome.
//
//	load.go     one key: where to look, when to ask the origin, and when to serve a stale value
//	peek.go     which peers to ask for their cached value, and whether that is worthwhile
//	unknown.go  when a key that was not found may still exist
//	many.go     loads of many keys that share calls of the origin
//	refresh.go  background loads of keys that the store has
//	reload.go   loads of keys whose values a reader cannot decode
//	own.go      loads whose values stay on this member, outside of the store
//
// # After a change of the ring
//
// A key is neither reported as absent nor loaded while a former holder has yet to hand it off.
// Former holders announce that when they confirm the new owner: see tenure.Audience. From then on
// they send entries only to that owner, or to a member that precedes it on the ring. So a search is
// complete if the owner has asked them and the leaving members, has then read its own store, and
// still owns the key.
//
// # Batches
//
// A batch must not make its keys wait for each other:
//
//   - A Get waits only briefly for another caller's GetMany to a peer. Then it asks the owner
//     itself.
//   - A Get from within a Loader is nested, and its request is marked so. It does not wait for a
//     LoadMany that waits for a Get too, but loads its key alone. All other waits between loads are
//     true dependencies, so a cycle among them is an error.
//   - An owner begins loads only in the first third of a request's time. It omits the other keys,
//     and is asked again.
//
// # Writes during a load
//
// A write detaches a load at the owner, but not the fetches that wait for it at other members. So
// the owner also joins or starts the next load for those fetches, and answers with the first value
// that it gets. A Get after a write then does not wait for a load that hangs.
//
// # Stale values
//
// Handoffs, replicas, peeks and snapshots all carry an entry's expiry.Life. So any member that
// holds a stale value can serve it, and a write removes it like any other.
//
//   - A load stores a stale value that a peek finds. It then revalidates it, or serves it if the
//     origin fails.
//   - The owner decides when to serve a stale value, also for the Gets of other members. A request
//     says for how long its caller has waited, so SoftTimeout does not start over at a new owner.
//   - A Get looks for its stale value only when it stops waiting. So a member keeps an entry that
//     has moved away while it loads the key. A leaving member waits for such Gets, for at most half
//     of its remaining time.
package load

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Others propagates the invalidations that loads cause: see package propagation.
type Others interface {
	DropOutdated(ctx context.Context, hash uint64, key string, loaded, held uint64)
}

// Runner runs the loads of one cache group. Set the exported fields before the first use. The
// methods may be called concurrently.
type Runner struct {
	Store    *visibility.Store
	Origin   *origin.Origin // nil if the group has none
	MaxLoads int
	Made     time.Time // when the group was created

	Claim    *tenure.Claim // reports when a key's previous owner has stopped writing it
	Snapshot *snapshot.Keeper
	Slow     *slow.Watch
	Handoff  *handoff.Manager
	Others   Others

	SelfValidating bool // see inner.Options

	// Outdated returns the highest version of keys that the caller with ctx cannot use, or 0.
	Outdated func(ctx context.Context, keys ...string) uint64

	// Unsure returns an error if a key may exist although Find, called with ctx, did not find it.
	Unsure func(ctx context.Context) error

	// AskOwner gets a key from the member that has taken it over from this node. It returns false
	// if this node is still the owner, or if the new owner does not answer.
	AskOwner func(ctx context.Context, hash uint64, key string) (keystate.Outcome, bool)

	maxKeys    atomic.Int64 // the most keys per origin call; 0 if the origin has no LoadMany
	peekBudget peekBudget
	LostMember task.Moment // when a member last left the group's ring
}

// Plan says how a key is loaded.
type Plan struct {
	Kind    lru.Kind      // the kind of entry to store
	Holders []*peers.Peer // the peers to peek at first
	AsOwner bool          // this node owned the key when the Plan was made
	ForPeer bool          // the load answers a peer's fetch: see keystate.Caller.Follow
}

// LoadKey joins or starts the load flight for a key, and returns its result or a stale value. The
// parameter since is the time when the Get began.
func (r *Runner) LoadKey(ctx context.Context, since time.Time, hash uint64, key string, p Plan) (keystate.Answer, error) {
	if a, ok := r.WithoutLoad(ctx, since, hash, key); ok {
		return a, nil
	}
	load := func(ctx context.Context) keystate.Outcome {
		if out, ok := r.findUnlessBackingOff(ctx, hash, key, p); ok {
			return out
		}
		if r.Origin == nil { // a hidden entry stays: a journal may still show that it is current
			a, unknown := r.confirmAbsence(ctx, hash, key)
			if err := cmp.Or(r.Unsure(ctx), unknown); err != nil {
				return keystate.Outcome{Answer: keystate.Answer{From: keystate.FromOrigin}, Err: err}
			}
			return keystate.Outcome{Answer: a}
		}
		if r.shouldYield(ctx, 0) {
			return yielded()
		}
		a, err := r.askOrigin(ctx, hash, key)
		out := r.outcome(a, err, p.Kind)
		r.dropOutdated(ctx, 0, keystate.Key{Hash: hash, Name: key}, &out)
		return out
	}
	if p.ForPeer && r.Origin != nil && !r.SelfValidating {
		return r.caller(since).Follow(ctx, hash, key, load)
	}
	c := r.caller(since)
	if t := r.Store.Expiry.Times(); r.SelfValidating && t.StaleFor == 0 && t.StaleIfError == 0 {
		c.MayRun = !r.HasStaleValue(key) // the Loader may have set a stale window for this value
	}
	return c.Do(ctx, hash, key, load)
}

// CertainlyAbsent returns an Absent answer, without a flight or a wait, if a key is certainly
// absent. It returns false unless the group has no origin, this member owns the key, and Find asks
// no peer.
func (r *Runner) CertainlyAbsent(hash uint64, key string) (keystate.Answer, bool) {
	if r.Store.HasOrigin {
		return keystate.Answer{}, false
	}
	version := r.Store.Clock.Now()
	v := r.Store.Members.View()
	if !r.IsNowhere(hash, key) || r.Store.Near.IsLent(key) || r.Store.Members.View() != v {
		return keystate.Answer{}, false
	}
	return keystate.Answer{Absent: true, From: keystate.FromOrigin, Version: version}, true
}

// IsNowhere reports whether this member owns a key, lacks it, and would ask no peer for it.
func (r *Runner) IsNowhere(hash uint64, key string) bool {
	v := r.Store.Members.View()
	isSure := r.Claim.IsSettled(v.Serial) && r.Store.Near.ActsAsOwner(hash) && !r.Store.MemberState.MayMissWrites() &&
		!r.Snapshot.IsRestoring() && !r.mayPeek(v, hash)
	// Read the store after these checks. Otherwise a peer could hand off the entry and drop it in
	// between, and the key would seem absent. Recheck the view last, because this member also drops
	// entries when the view changes.
	return isSure && !r.Store.Has(key) && !r.Store.KeyState.IsSealed() && r.Store.Members.View() == v
}

// Find looks for a key in the store and then at peers, starting with holders. If the key is
// missing, Find revokes its copies, unless the group is SelfValidating. The parameter waits records
// which members delay a write; it is nil for a read.
func (r *Runner) Find(
	ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer, waits *slow.Watch,
) (keystate.Outcome, bool) {
	if r.Snapshot.IsRestoring() {
		r.awaitSnapshot(ctx, key, waits)
	}
	if !r.Store.HasOrigin {
		_ = r.Store.Tenure.Quorum.AwaitServing(ctx) // Unsure reports that there is no quorum
	}
	if v := r.Store.Members.View(); v.Holds(hash, r.Store.Replicas) {
		r.Claim.AwaitTakeover(ctx, v.Serial, hash)
	}
	if waits == nil && !r.checkCaching(ctx, hash) {
		kind = lru.Hot // so that the search stores no stale value either
	} else if !r.Store.MemberState.StoresNothing() { // a member that stores nothing creates no stray
		r.Handoff.ExpectStray(r.Store, hash)
	}
	out, ok := r.search(ctx, hash, key, kind, holders, waits)
	if run := keystate.RunOf(ctx); run != nil && waits == nil && !r.Store.NoteStandIn(hash, run.Version(0)) {
		run.MarkUnsafe(hash)
	}
	if !ok && !r.SelfValidating {
		r.Store.Near.RevokeIfLent(ctx, key) // if ctx has ended, the caller fails
	}
	if !ok && !r.Store.HasOrigin { // no load follows that could use a stale value
		out.Answer, ok = r.Store.Lookup(key)
	}
	return out, ok
}

// checkCaching reports whether the load with ctx may cache its result, and otherwise marks it
// unsafe. With a quorum, only the key's acting owner may cache. Call it before querying the origin
// or a peer.
func (r *Runner) checkCaching(ctx context.Context, hash uint64) bool {
	if !r.Store.Tenure.Quorum.IsRequired() {
		return true
	}
	if v := r.Store.Members.View(); v.Owns(hash) && r.Claim.MayLend(v.Serial, hash) {
		return true
	}
	keystate.RunOf(ctx).MarkUnsafe(hash)
	return false
}

// awaitSnapshot waits while a snapshot that is being restored may still contain the key.
func (r *Runner) awaitSnapshot(ctx context.Context, key string, waits *slow.Watch) {
	if waits != nil {
		for _, name := range r.Snapshot.Status().WaitingFor {
			defer waits.Waited(name, slow.Snapshot, waits.Now())
		}
	}
	r.Snapshot.Await(ctx, key)
}

// maxSearches limits the retries of Runner.search when writes keep overtaking the peers' replies.
const maxSearches = 8

// search looks for a key in the store, and then at peers. It retries with new holders if a holder
// turns out not to have the group. Without an origin, it also retries after a concurrent write: the
// peers' older values are then rejected, but the key may still exist.
func (r *Runner) search(
	ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer, waits *slow.Watch,
) (keystate.Outcome, bool) {
	for searches := 0; searches < maxSearches; {
		r.Store.AwaitJournals(ctx, key, r.journalPatience(hash))
		minVersion := r.Store.KeyState.MinVersion(hash, key)
		if a, ok := r.Store.Fresh(key); ok {
			return keystate.Outcome{Answer: a}, true
		}
		if out, ok := r.peekAt(ctx, hash, key, kind, holders); ok {
			return out, true
		}
		// The view may have changed before this search began, through the peek of another load.
		if v := r.Store.Members.View(); slices.ContainsFunc(holders, v.Lacks) {
			holders = r.HoldersElsewhere(v, hash)
			continue
		}
		if out, ok := r.peekEverywhere(ctx, hash, key, kind, holders, waits); ok {
			return out, true
		}
		// A peer may have handed the key off to this node, and dropped it, before it was asked.
		if a, ok := r.Store.Fresh(key); ok {
			return keystate.Outcome{Answer: a}, true
		}
		// A write that arrived as an invalidation may have been a Set, so the key may exist.
		if r.Store.HasOrigin || r.Store.KeyState.MinVersion(hash, key) == minVersion {
			break
		}
		searches++
	}
	return keystate.Outcome{}, false
}

// journalPatience returns how long a load waits for other members' journals. With an origin, the
// owner reserves most of LoadTimeout for the Loader. A non-owner does not wait at all, because its
// caller has already waited for the owner.
func (r *Runner) journalPatience(hash uint64) time.Duration {
	switch {
	case !r.Store.HasOrigin:
		return expiry.MaxLife
	case r.Store.Members.View().Owns(hash):
		return r.Store.Expiry.Times().LoadTimeout / 3
	}
	return 0
}

// shouldYield reports whether a load should end instead of queueing for a busy origin, because it
// was detached during its search. After a fault, the searches wait for a takeover, and each journal
// that arrives detaches them. Many loads of each key would then fill the queue at the same moment.
// i is the key's index in the keystate.Run of ctx.
func (r *Runner) shouldYield(ctx context.Context, i int) bool {
	return !r.SelfValidating && keystate.RunOf(ctx).MayYield(i) && !r.Origin.HasSpareSlot()
}

func yielded() keystate.Outcome {
	return keystate.Outcome{Answer: keystate.Answer{From: keystate.FromOrigin}, Err: keystate.ErrYielded}
}

// askOrigin loads a key from the origin, and passes it the stored value, if any, for revalidation.
func (r *Runner) askOrigin(ctx context.Context, hash uint64, key string) (keystate.Answer, error) {
	minVersion := r.Store.KeyState.MinVersion(hash, key) // read first, to detect a concurrent write
	var previous *origin.Previous
	if data, ok := r.Store.Previous(key); ok {
		previous = &origin.Previous{Data: data, MinVersion: minVersion}
	}
	return r.Origin.Load(ctx, key, previous)
}

// outcome decides what to store for a load's answer. An lru.Hot entry was loaded by a member that
// does not own the key, so it gets a short TTL.
func (r *Runner) outcome(a keystate.Answer, err error, kind lru.Kind) keystate.Outcome {
	if err != nil {
		return keystate.Outcome{Answer: a, Err: err}
	}
	out := r.Store.Expiry.Outcome(a, kind)
	if kind == lru.Hot && out.Keep != nil {
		out.Keep.TTL = keystate.Shorter(out.Keep.TTL, r.Store.InPlaceFor())
	}
	return out
}

// leavesNothing reports whether the origin has answered, but with nothing that the store can serve.
func (r *Runner) leavesNothing(key string, out *keystate.Outcome) bool {
	if out.Err != nil {
		return errors.Is(out.Err, origin.ErrTooLarge) || r.forbidsStaleValue(key, expiry.Mark(out.Mark))
	}
	return out.From == keystate.FromOrigin && (out.Absent || out.NoStore || (out.Keep != nil && !r.Store.Raw.Fits(key, *out.Keep)))
}

// dropOutdated invalidates a key's older value on all members, if the load's outcome has no value
// to replace it. It must be called before any caller gets the outcome. i is the key's index in the
// keystate.Run of ctx.
func (r *Runner) dropOutdated(ctx context.Context, i int, k keystate.Key, out *keystate.Outcome) {
	if !r.leavesNothing(k.Name, out) {
		return
	}
	var held uint64
	old, ok := r.Store.Lookup(k.Name)
	if !ok {
		old, ok = r.Store.InsteadOfError(k.Name, 0)
	}
	if ok && !old.Absent {
		held = old.Version
	}
	r.Others.DropOutdated(ctx, k.Hash, k.Name, keystate.RunOf(ctx).Version(i), held)
}

// StaleValue implements keystate.StaleValues. A fresh value that was written or handed off during
// the wait is returned too.
func (r *Runner) StaleValue(key string, failed uint64) (keystate.Answer, bool) {
	read := time.Now()
	a, ok := r.Store.Lookup(key)
	if !ok || a.Absent || a.From == keystate.FromStale {
		a, ok = r.Store.InsteadOfError(key, expiry.Mark(failed))
	}
	a.Until = read
	return a, ok
}

// HasStaleValue reports whether the store has a value that may be served if a key's load fails.
func (r *Runner) HasStaleValue(key string) bool {
	_, ok := r.Store.InsteadOfError(key, 0)
	return ok
}

// forbidsStaleValue reports whether the Mark of a failed load forbids all use of the key's expired
// value in the store. The origin has then answered, so the value must not be served after later
// failures either. Forbidding only stale-if-error does not end stale-while-revalidate.
func (r *Runner) forbidsStaleValue(key string, failed expiry.Mark) bool {
	held, isServed := r.Store.Lookup(key)
	if held.From == keystate.FromStale && failed&^expiry.ForPrevious == expiry.NeverStale {
		isServed = false
	}
	_, isAllowed := r.Store.InsteadOfError(key, failed)
	return !isServed && !isAllowed && r.HasStaleValue(key)
}

// caller returns the keystate.Caller for a call that began at the time since. The call falls back
// to a stale value after SoftTimeout (default: LoadTimeout/2), capped at 3/4 of LoadTimeout.
func (r *Runner) caller(since time.Time) keystate.Caller {
	if r.Origin == nil {
		return keystate.Caller{Loads: &r.Store.KeyState.Loads}
	}
	t := r.Store.Expiry.Times()
	patience := min(cmp.Or(t.SoftTimeout, t.LoadTimeout/2), t.LoadTimeout/4*3)
	return keystate.Caller{Loads: &r.Store.KeyState.Loads, StaleValues: r, Since: since, Patience: patience}
}

// WithoutLoad returns a stale value if the call, which began at the time since, should not start a
// load: during the backoff after a failed load, or when the call has no time left.
//
// If the caller is past Caller.Due, or the last load failed, a load also needs a spare origin
// slot. Otherwise a large GetMany, or many retries, would push other loads out of the queue.
func (r *Runner) WithoutLoad(ctx context.Context, since time.Time, hash uint64, key string) (keystate.Answer, bool) {
	if r.Origin == nil || !r.HasStaleValue(key) {
		return keystate.Answer{}, false
	}
	c := r.caller(since)
	failure := r.Store.KeyState.Loads.Failure(hash, key)
	isLate := !time.Now().Before(c.Due(ctx))
	needsSpareSlot := isLate || failure != nil
	if failure.IsBackingOff() || (isLate && ctx.Err() != nil) || (needsSpareSlot && !r.Origin.HasSpareSlot()) {
		return r.StaleValue(key, failure.Mark())
	}
	return keystate.Answer{}, false
}

// findUnlessBackingOff is the first step of a load. It checks the backoff again, because the
// previous load may have failed since the call of WithoutLoad.
func (r *Runner) findUnlessBackingOff(ctx context.Context, hash uint64, key string, p Plan) (keystate.Outcome, bool) {
	if failure := r.Store.KeyState.Loads.Failure(hash, key); failure.IsBackingOff() {
		if a, ok := r.StaleValue(key, failure.Mark()); ok {
			return keystate.Outcome{Answer: a}, true
		}
	}
	if r.Origin != nil { // without an origin, r.Unsure must see a timeout of Find on the same ctx
		var cancel context.CancelFunc
		ctx, cancel = keystate.RunOf(ctx).Limit(ctx)
		defer cancel()
	}
	out, ok := r.Find(ctx, hash, key, p.Kind, p.Holders, nil)
	if ok || !p.AsOwner {
		return out, ok
	}
	return r.findAtNewOwner(ctx, hash, key, p.Kind)
}

// findAtNewOwner asks the key's new owner, if a joining member took over the key and its entry
// during the search. With an origin, it only peeks, to leave the remaining time for the Loader.
func (r *Runner) findAtNewOwner(ctx context.Context, hash uint64, key string, kind lru.Kind) (keystate.Outcome, bool) {
	owner := r.Store.Members.View().Owner(hash)
	switch {
	case owner.IsSelf():
		return keystate.Outcome{}, false
	case r.Store.HasOrigin:
		return r.peekAt(ctx, hash, key, kind, []*peers.Peer{owner})
	}
	return r.AskOwner(ctx, hash, key)
}
