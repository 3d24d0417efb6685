// Package load gets a missing key for the member that should hold it: from its previous holders, or
// else from the origin. Package keystate makes concurrent callers share a load, and stores its
// outcome.
//
//	load.go     one key: where to look, when to ask the origin, and when to serve a stale value
//	peek.go     the search for an entry that has yet to be handed off
//	many.go     loads of many keys that share calls of the origin
//	refresh.go  background loads of keys that the store has
//	reload.go   loads of keys whose values a reader cannot decode
//	own.go      loads whose values stay on this member, outside of the store
//
// # Without authority
//
// Only the acting owner of a key caches its load: see package authority. A call waits while this
// member is about to act. Otherwise it reads through: the result is not stored, and a caller that
// arrives during the load waits for the next one. Without an origin, the call fails instead.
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
//   - A Get looks for its stale value only when it stops waiting. So a member keeps such an entry
//     for a moment after it has handed it off.
package load

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Others propagates the invalidations that loads cause: see package propagation.
type Others interface {
	DropOutdated(ctx context.Context, hash uint64, key string, loaded, held uint64)
}

// Snapshot is the restore of the group's entries from disk: see snapshot.Keeper.
type Snapshot interface {
	IsRestoring() bool
	Await(ctx context.Context, key string)
	Withholds(key string) bool
}

// Runner runs the loads of one cache group. Set the exported fields before the first use. The
// methods may be called concurrently.
type Runner struct {
	Store    *visibility.Store
	Origin   *origin.Origin // nil if the group has none
	MaxLoads int

	Claim    *authority.Claim
	Snapshot Snapshot
	Slow     *slow.Watch
	Others   Others

	SelfValidating  bool // see inner.Options
	NeedsVolunteers bool // see inner.Options

	// Outdated returns the highest version of keys that the caller with ctx cannot use, or 0.
	Outdated func(ctx context.Context, keys ...string) uint64

	// Unsure returns an error if the group is closed, or ctx has ended.
	Unsure func(ctx context.Context) error

	maxKeys atomic.Int64 // the most keys per origin call; 0 if the origin has no LoadMany
}

// Patience returns a context for the waits of a call, which began at the time since, for a lease or
// a view. With an origin, it leaves half of the time for the load.
func (r *Runner) Patience(ctx context.Context, since time.Time) (context.Context, context.CancelFunc) {
	end := since.Add(r.Store.Expiry.Times().LoadTimeout)
	if limit, ok := ctx.Deadline(); ok && limit.Before(end) {
		end = limit
	}
	if r.Store.HasOrigin {
		end = keystate.RunOf(ctx).PatientUntil(since.Add(end.Sub(since) / 2))
	}
	return context.WithDeadline(ctx, end)
}

// AwaitActing waits, within Patience, while this member is about to act on the keys with hash.
func (r *Runner) AwaitActing(ctx context.Context, since time.Time, hash uint64) bool {
	if r.Claim.Acts(hash) {
		return true
	}
	ctx, cancel := r.Patience(ctx, since)
	defer cancel()
	return r.Claim.AwaitActing(ctx, hash)
}

// LoadKey joins or starts the load flight for a key, and returns its result or a stale value. The
// parameter since is the time when the Get began. forPeer says that the load answers a peer's
// fetch: see keystate.Caller.Follow.
func (r *Runner) LoadKey(ctx context.Context, since time.Time, hash uint64, key string, forPeer bool) (keystate.Answer, error) {
	if a, ok := r.WithoutLoad(ctx, since, hash, key); ok {
		return a, nil
	}
	load := func(ctx context.Context) keystate.Outcome {
		if out, ok := r.findUnlessBackingOff(ctx, hash, key); ok {
			return out
		}
		if r.shouldYield(ctx, 0) {
			return yielded()
		}
		a, err := r.askOrigin(ctx, hash, key)
		out := r.outcome(a, err)
		r.dropOutdated(ctx, 0, keystate.Key{Hash: hash, Name: key}, &out)
		return out
	}
	if forPeer && r.Origin != nil && !r.SelfValidating {
		return r.caller(since).Follow(ctx, hash, key, load)
	}
	c := r.caller(since)
	if t := r.Store.Expiry.Times(); r.SelfValidating && t.StaleFor == 0 && t.StaleIfError == 0 {
		c.MayRun = !r.HasStaleValue(key) // the Loader may have set a stale window for this value
	}
	return c.Do(ctx, hash, key, load)
}

// CertainlyAbsent returns an Absent answer, without a flight or a wait, if a key is certainly
// absent. It returns false unless the group has no origin, this member owns the key, and no peer
// may have it.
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

// IsNowhere reports whether this member acts on a key, lacks it, and would ask no peer for it.
func (r *Runner) IsNowhere(hash uint64, key string) bool {
	v := r.Store.Members.View()
	isSure := r.Claim.Acts(hash) && !r.Snapshot.IsRestoring() && len(v.Sources(hash)) == 0
	// Read the store after these checks. Otherwise a peer could hand off the entry and drop it in
	// between, and the key would seem absent. Recheck the view last, because this member also drops
	// entries when the view changes.
	return isSure && !r.Store.Has(key) && !r.Store.KeyState.IsSealed() && r.Store.Members.View() == v
}

// find is the part of a load before the origin. It returns false if the origin must be asked.
func (r *Runner) find(ctx context.Context, hash uint64, key string) (keystate.Outcome, bool) {
	if r.Snapshot.IsRestoring() {
		r.Snapshot.Await(ctx, key)
	}
	acts := r.checkCaching(ctx, hash)
	var unknown error
	if acts {
		var out keystate.Outcome
		var ok bool
		if out, ok, unknown = r.search(ctx, hash, key, nil); ok {
			return out, true
		}
	}
	if acts && !r.SelfValidating {
		r.Store.Near.RevokeIfLent(ctx, key) // if ctx has ended, the caller fails
	}
	if r.Store.HasOrigin {
		return keystate.Outcome{}, false
	}
	if a, ok := r.Store.Lookup(key); ok && acts { // no load follows that could use a stale value
		return keystate.Outcome{Answer: a}, true
	}
	if !acts || !r.Claim.Acts(hash) {
		unknown = ErrNotActing
	}
	err := cmp.Or(r.Unsure(ctx), unknown)
	return keystate.Outcome{Answer: keystate.Answer{Absent: err == nil, From: keystate.FromOrigin}, Err: err}, true
}

// checkCaching reports whether the load with ctx may cache its result, and otherwise marks it
// unsafe. Call it before querying the origin or a peer.
func (r *Runner) checkCaching(ctx context.Context, hash uint64) bool {
	acts := r.Claim.Acts(hash)
	if !acts {
		keystate.RunOf(ctx).MarkUnsafe(hash)
	}
	return acts
}

// ErrNotActing is the error of a load in a group without an origin, if this member is not the
// acting owner of the key. The caller may look for the owner again.
var ErrNotActing = &message.UnreachableError{Err: errors.New("no member is ready to serve the key")}

// shouldYield reports whether a load should end instead of queueing for a busy origin, because it
// was detached during its search. Many loads of one key would otherwise fill the queue.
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

// outcome decides what to store for a load's answer.
func (r *Runner) outcome(a keystate.Answer, err error) keystate.Outcome {
	if err != nil {
		return keystate.Outcome{Answer: a, Err: err}
	}
	return r.Store.Expiry.Outcome(a)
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
	if !r.leavesNothing(k.Name, out) || !r.Claim.Acts(k.Hash) {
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
func (r *Runner) findUnlessBackingOff(ctx context.Context, hash uint64, key string) (keystate.Outcome, bool) {
	if failure := r.Store.KeyState.Loads.Failure(hash, key); failure.IsBackingOff() {
		if a, ok := r.StaleValue(key, failure.Mark()); ok {
			return keystate.Outcome{Answer: a}, true
		}
	}
	if r.Origin != nil { // without an origin, r.Unsure must see a timeout of find on the same ctx
		var cancel context.CancelFunc
		ctx, cancel = keystate.RunOf(ctx).Limit(ctx)
		defer cancel()
	}
	return r.find(ctx, hash, key)
}
