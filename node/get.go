package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/internal/nocopy"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// The path of a Get:
//
//	Get      answers from the store, if package visibility allows that
//	miss     asks the ring who owns the key
//	LoadKey  for this node's key: asks peers that may hold it, then the Loader (package load)
//	fetch    for a peer's key: asks the owner, then its replicas, then reads through (fetch.go)
//
// Concurrent misses of a key share one load and one fetch: see package keystate. GetMany does the
// same for many keys at once: see getmany.go. The table under "A miss" in
// docs/internals/architecture.md has each step, on both members.

// Get returns a key's value: from local memory if possible, and otherwise from the key's owner,
// which loads it from the origin on a miss. Concurrent Gets of a key share one load across the
// cluster (singleflight). The returned Data is a copy that belongs to the caller; [Group.GetString]
// avoids that copy.
//
// Get fails with [ErrNotFound], [ErrTooLarge], [ErrOverloaded], [ErrClosed] or an [*OriginError].
// If ctx ends first, Get returns its error, and a load that has started continues for the benefit
// of later Gets. If the load fails or is slow, Get may return an expired value instead: see
// [GroupConfig.StaleIfError].
//
// In a group with replicas and without an origin, Get fails with an [*UnreachableError] instead of
// ErrNotFound if the key may exist but cannot be read at the moment.
func (g *Group) Get(ctx context.Context, key string) (Value, error) {
	v, err := g.getShared(ctx, key)
	if err != nil {
		return Value{}, err
	}
	v.Data = g.forCaller(v.Data)
	return v, nil
}

// GetString is like [Group.Get], but returns the value as a string that shares the cache's memory.
// So a hit copies and allocates nothing, whatever the value's size. The string stays valid after
// the key is written or evicted. It may pin a larger buffer, so use [strings.Clone] to retain it
// for long.
func (g *Group) GetString(ctx context.Context, key string) (string, error) {
	v, err := g.getShared(ctx, key)
	return nocopy.String(v.Data), err
}

// getShared is Get without the copy.
func (g *Group) getShared(ctx context.Context, key string) (Value, error) {
	var v visibility.Verdict
	found := g.store.ReadChecked(key, &v)
	if found && v.IsPlainHit() {
		g.meter.CountHit(v.From, key)
		return Value{Data: v.Entry.Value, TTL: v.TTL}, nil
	}
	var a keystate.Answer
	if err := g.answer(ctx, key, found, &v, &a); err != nil {
		return Value{}, err
	}
	return valueOf(&a), nil
}

// GetItem is like [Group.Get], but also returns the value's flags and CAS number.
func (g *Group) GetItem(ctx context.Context, key string) (Item, error) {
	item, err := g.getSharedItem(ctx, key)
	if err != nil {
		return Item{}, err
	}
	item.Data = g.forCaller(item.Data)
	return item, nil
}

// getSharedItem is GetItem without the copy.
func (g *Group) getSharedItem(ctx context.Context, key string) (Item, error) {
	var a keystate.Answer
	if err := g.get(ctx, key, &a); err != nil {
		return Item{}, err
	}
	return itemOf(a), nil
}

// get is Get for callers in this package, which need the whole answer.
func (g *Group) get(ctx context.Context, key string, a *keystate.Answer) error {
	var v visibility.Verdict
	found := g.store.ReadChecked(key, &v)
	return g.answer(ctx, key, found, &v, a)
}

// answer serves a Get from the store, or else by a load or fetch, and records its metrics. It
// writes the result to *a. If found is true, v is the verdict on the store's entry.
func (g *Group) answer(ctx context.Context, key string, found bool, v *visibility.Verdict, a *keystate.Answer) error {
	missedAt, err := g.answerUncounted(ctx, time.Time{}, key, found, v, a)
	g.countGet(a.From, key, missedAt, err)
	return err
}

// getUncounted is like Group.get, but records no metrics. The since parameter is when the caller's
// call began; zero means the current time. missedAt is the time of the store miss, or zero.
func (g *Group) getUncounted(ctx context.Context, since time.Time, key string, a *keystate.Answer) (missedAt time.Time, _ error) {
	var v visibility.Verdict
	found := g.store.ReadChecked(key, &v)
	return g.answerUncounted(ctx, since, key, found, &v, a)
}

func (g *Group) answerUncounted(
	ctx context.Context, since time.Time, key string, found bool, v *visibility.Verdict, a *keystate.Answer,
) (missedAt time.Time, err error) {
	if err := g.checkKey(key); err != nil {
		return time.Time{}, err
	}
	if found && g.serveHit(ctx, key, v, a) {
		return time.Time{}, errorIfAbsent(a)
	}
	now := time.Now()
	if g.snapshot.IsAwaited() {
		*a, err = g.missDuringRestore(ctx, now, key)
	} else {
		err = g.miss(ctx, cmp.Or(since, now), now, g.space.Hash(key), key, a)
	}
	if err := g.checkMiss(ctx, a, err); err != nil {
		return now, err
	}
	return now, errorIfAbsent(a)
}

func errorIfAbsent(a *keystate.Answer) error {
	if a.Absent {
		return ErrNotFound
	}
	return nil
}

// serveHit fills in *a from the visible entry in v, and reports whether the entry may be served. It
// starts a background refresh if one is needed.
func (g *Group) serveHit(ctx context.Context, key string, v *visibility.Verdict, a *keystate.Answer) bool {
	hit, refresh := g.takeHit(key, v, a)
	if refresh {
		g.loads.Refresh(cmp.Or(ctx, context.Background()), key)
	}
	return hit
}

// takeHit is like serveHit, but only reports whether a refresh is needed, and does not start it.
// Only the owner of a key refreshes its value, or serves the value stale.
func (g *Group) takeHit(key string, v *visibility.Verdict, a *keystate.Answer) (hit, refresh bool) {
	if v.Moved {
		return false, false
	}
	v.Answer(a)
	if v.Stage == expiry.Fresh {
		return true, false
	}
	hash := g.space.Hash(key)
	if !g.members.View().Owns(hash) {
		return v.Stage == expiry.Due, false
	}
	return true, g.needsRefresh(hash, key, a)
}

// needsRefresh reports whether a due or stale value should be refreshed now.
func (g *Group) needsRefresh(hash uint64, key string, a *keystate.Answer) bool {
	return g.loads.NeedsRefresh(hash, key, a, func() float64 { return g.rates.Observe(hash, time.Now()) })
}

// miss gets a key after a store miss. It joins or starts the key's load if this node is the owner,
// and otherwise the key's fetch. The since parameter is when the Get began. The now parameter is
// the current time, which saves a clock read.
func (g *Group) miss(ctx context.Context, since, now time.Time, hash uint64, key string, a *keystate.Answer) (err error) {
	ctx = cmp.Or(ctx, context.Background())
	if err := cmp.Or(ctx.Err(), g.closed()); err != nil {
		*a = keystate.Answer{From: keystate.FromLocal}
		return err
	}
	defer g.suspendLoader(ctx).Resume(ctx)
	if !g.awaitCluster(ctx, since) && g.cfg.Load == nil {
		*a = keystate.Answer{From: keystate.FromLocal}
		return cmp.Or(ctx.Err(), error(message.NoQuorum(g.node.authority.Err())))
	}
	for {
		v := g.members.View()
		if !v.Owns(hash) && g.node.authority.IsInCluster() {
			return g.keyState.Fetches.Do(ctx, since, now, hash, key, a)
		}
		if missing, ok := g.loads.CertainlyAbsent(hash, key); ok {
			*a = missing
			return nil
		}
		if !g.loads.AwaitActing(ctx, since, hash) && g.isElsewhere(hash) {
			now = time.Now()
			continue
		}
		*a, err = g.loads.LoadKey(ctx, since, hash, key, false)
		if !errors.Is(err, load.ErrNotActing) || g.members.View().HasSamePlacement(v) {
			return err
		}
		now = time.Now()
	}
}

// isElsewhere reports whether another member owns the keys with hash, and this one can ask it.
func (g *Group) isElsewhere(hash uint64) bool {
	return !g.members.View().Owns(hash) && g.node.authority.IsInCluster()
}

// awaitCluster waits while this member is about to get a lease, for a call that began at the time
// since. It reports whether the member can ask the owners of keys.
func (g *Group) awaitCluster(ctx context.Context, since time.Time) bool {
	if g.node.authority.IsInCluster() {
		return true
	}
	ctx, cancel := g.loads.Patience(ctx, since)
	defer cancel()
	return g.node.authority.AwaitCluster(ctx)
}

// unsure returns an error if a key that a load did not find may still exist (load.Runner.Unsure).
func (g *Group) unsure(ctx context.Context) error {
	switch {
	case g.node.authority.IsStopped(), g.closed() != nil: // other members hold the keys now
		return ErrClosed
	case ctx.Err() != nil: // some possible holders of the key have not answered
		return g.loadError(ctx.Err())
	}
	return nil
}

// countMiss records the metrics of a Get that missed the store and ended with err.
func (g *Group) countMiss(from keystate.Source, key string, took time.Duration, err error) {
	if isFailure(err) {
		g.countFailure(key, err)
	} else {
		g.meter.CountMiss(from, key, took)
	}
}

// countGet records the metrics of a Get that ended with err. missedAt is zero after a store hit.
func (g *Group) countGet(from keystate.Source, key string, missedAt time.Time, err error) {
	switch {
	case isFailure(err):
		g.countFailure(key, err)
	case missedAt.IsZero():
		g.meter.CountHit(from, key)
	default:
		g.meter.CountMiss(from, key, time.Since(missedAt))
	}
}

// countFailure counts a Get for whose error isFailure is true.
func (g *Group) countFailure(key string, err error) {
	if g.cfg.Load == nil && isUnknown(err) {
		g.meter.UnavailableGets.Add(1)
	}
	g.meter.CountFailure(causeOfFailure(err), g.keyToCount(key))
}

// isFailure reports whether a Get that has ended with err counts as failed.
func isFailure(err error) bool { return err != nil && !errors.Is(err, ErrNotFound) }

// keyToCount returns key, or "" if it is too long, because the hot-key statistics would retain it.
func (g *Group) keyToCount(key string) string {
	if len(key) > g.cfg.MaxKeyBytes {
		return ""
	}
	return key
}

// After a restart of all members, a value may be in the snapshot of a member that is not back yet.
// If the origin is down, a Get must wait for that snapshot instead of failing. The key may have
// another owner by then, so the Get starts over.

// missDuringRestore wraps Group.miss while the group waits for a snapshot to be restored.
func (g *Group) missDuringRestore(ctx context.Context, since time.Time, key string) (a keystate.Answer, err error) {
	ctx, hash := cmp.Or(ctx, context.Background()), g.space.Hash(key)
	again := g.snapshot.TryEarly(ctx, func(ctx context.Context) bool {
		err = g.miss(ctx, since, since, hash, key, &a)
		return !restoreMayHelp(err)
	})
	if !again {
		return a, err
	}
	a = keystate.Answer{}
	var v visibility.Verdict
	if g.store.PeekChecked(key, &v) && g.serveHit(ctx, key, &v, &a) {
		return a, nil
	}
	err = g.miss(ctx, since, time.Now(), hash, key, &a)
	return a, err
}

// restoreMayHelp reports whether a Get has failed because of the origin, or was interrupted.
func restoreMayHelp(err error) bool {
	_, ofOrigin := errors.AsType[*OriginError](err)
	return ofOrigin || errors.Is(err, ErrOverloaded) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// suspendLoader releases the MaxLoads slot of the Loader that makes a Get, if there is one.
func (g *Group) suspendLoader(ctx context.Context) *origin.Call {
	if g.options.Generator != nil {
		return origin.CallOf(ctx).SuspendForLeaf()
	}
	return origin.CallOf(ctx).Suspend()
}

// checkMiss returns the error for a Get whose load or fetch has failed with err. Without an origin
// and without replicas, a key whose owner cannot be asked counts as absent, unless the Get has only
// run out of time.
func (g *Group) checkMiss(ctx context.Context, a *keystate.Answer, err error) error {
	if err == nil || g.cfg.Load != nil {
		return err
	}
	err = g.unknownError(err)
	ctx = cmp.Or(ctx, context.Background())
	switch {
	case !isUnknown(err) || errors.Is(err, ErrNoQuorum):
		return err
	case deadline.Err(ctx) != nil:
		<-ctx.Done() // its timer may fire after that of the wait for the owner
		return ctx.Err()
	case g.loads.ReportsUnknown():
		return err
	}
	*a = keystate.Answer{Absent: true, From: keystate.FromOrigin}
	return nil
}

// unknownError converts the error of a load or fetch for the callers of Get.
func (g *Group) unknownError(err error) error {
	if err == nil || g.cfg.Load != nil {
		return err
	}
	if missed, ok := errors.AsType[*message.UnreachableError](err); ok {
		if errors.Is(err, ErrNoQuorum) || !g.node.authority.IsInCluster() {
			return &UnreachableError{Err: message.NoQuorum(g.node.authority.Err()).Err}
		}
		return &UnreachableError{Members: missed.Members, Err: fmt.Errorf("cannot determine whether the key exists: %w", missed.Err)}
	}
	_, ofOrigin := errors.AsType[*OriginError](err)
	if ofOrigin && errors.Is(err, context.DeadlineExceeded) && g.loads.ReportsUnknown() {
		return &UnreachableError{Err: errHoldersLate}
	}
	return err
}

var errHoldersLate = fmt.Errorf("cannot determine whether the key exists: its replicas did not respond within the load timeout: %w",
	context.DeadlineExceeded)

// isUnknown reports whether a Get has failed because the cluster cannot tell whether its key
// exists. Such a Get is neither a hit nor a miss.
func isUnknown(err error) bool {
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable
}
