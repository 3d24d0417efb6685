package node

import (
	"cmp"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// The path of a Get:
//
//	Get    answers from the store, if package visibility allows that
//	miss   asks the ring who owns the key
//	load   if this node does: asks peers that may hold the key, then the Loader: package load
//	fetch  if a peer does: asks the owner, else the next holder, else loads the key: fetch.go
//
// Concurrent misses of a key share one load and one fetch: see package keystate. GetMany does the
// same for many keys at once: see getmany.go. The table under "A miss" in docs/architecture.md has
// each step, on both members.

// Get returns a key's value: from local memory if possible, and otherwise from the key's owner,
// which loads it from the origin on a miss. Concurrent Gets of a key share one load across the
// cluster (singleflight). The caller must not modify the returned Data.
//
// Get fails with [ErrNotFound], [ErrTooLarge], [ErrOverloaded], [ErrClosed] or an [*OriginError].
// If ctx ends first, Get returns its error, and a load that has started continues for the benefit
// of later Gets. If the load fails or is slow, Get may return an expired value instead: see
// [GroupConfig.StaleIfError].
//
// In a group with replicas and without an origin, Get fails with an [*UnreachableError] instead of
// ErrNotFound if the key may exist but cannot be read at the moment.
func (g *Group) Get(ctx context.Context, key string) (Value, error) {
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

// answer fills in what is known of a key, and counts the Get. If found is true, v is the verdict on
// the store's entry.
func (g *Group) answer(ctx context.Context, key string, found bool, v *visibility.Verdict, a *keystate.Answer) error {
	if err := g.checkKey(key); err != nil {
		countFailure(g, key, err)
		return err
	}
	if found && g.serveHit(ctx, key, v, a) {
		g.meter.CountHit(a.From, key)
		return errorIfAbsent(a)
	}
	started := time.Now()
	err := g.answerMiss(ctx, started, started, key, a)
	countMiss(g, a.From, key, time.Since(started), err)
	return err
}

// getUncounted is get for a caller that counts the Get once it knows the outcome. since is when its
// call began, or zero if that is now. missedAt is zero if the store has answered.
func getUncounted(ctx context.Context, g *Group, since time.Time, key string, a *keystate.Answer) (missedAt time.Time, _ error) {
	if err := g.checkKey(key); err != nil {
		return time.Time{}, err
	}
	var v visibility.Verdict
	if g.store.ReadChecked(key, &v) && g.serveHit(ctx, key, &v, a) {
		return time.Time{}, errorIfAbsent(a)
	}
	now := time.Now()
	return now, g.answerMiss(ctx, cmp.Or(since, now), now, key, a)
}

func (g *Group) answerMiss(ctx context.Context, since, now time.Time, key string, a *keystate.Answer) (err error) {
	if g.snapshot.IsAwaited() {
		*a, err = g.missDuringRestore(ctx, now, key)
	} else {
		err = g.miss(ctx, since, now, g.space.Hash(key), key, a)
	}
	err = checkMiss(ctx, g, since, key, a, err)
	if err != nil {
		return err
	}
	return errorIfAbsent(a)
}

func errorIfAbsent(a *keystate.Answer) error {
	if a.Absent {
		return ErrNotFound
	}
	return nil
}

// serveHit answers with a visible entry, and reports whether it could. It starts a refresh if one
// is needed.
func (g *Group) serveHit(ctx context.Context, key string, v *visibility.Verdict, a *keystate.Answer) bool {
	hit, refresh := g.takeHit(key, v, a)
	if refresh {
		g.loader.Refresh(cmp.Or(ctx, context.Background()), key)
	}
	return hit
}

// takeHit is serveHit for a caller that starts the refresh. Only the owner of a key refreshes it,
// or serves it stale.
func (g *Group) takeHit(key string, v *visibility.Verdict, a *keystate.Answer) (hit, refresh bool) {
	if v.Stray {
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
	return true, g.needsRefresh(hash, key, a, 0)
}

// needsRefresh reports whether a value that is due should be refreshed now. rate is the key's
// request rate, or 0 if this Get has yet to be counted in it.
func (g *Group) needsRefresh(hash uint64, key string, a *keystate.Answer, rate float64) bool {
	return g.loader.NeedsRefresh(hash, key, a, func() float64 {
		if rate > 0 {
			return rate
		}
		return g.rates.Observe(hash, time.Now())
	})
}

// miss gets a key that the store does not answer for. If this node owns the key, it joins the key's
// load flight, and else the fetch flight. The caller passes the current time, to save a reading of
// the clock. since is when its call began.
func (g *Group) miss(ctx context.Context, since, now time.Time, hash uint64, key string, a *keystate.Answer) (err error) {
	ctx = cmp.Or(ctx, context.Background())
	if err := cmp.Or(ctx.Err(), g.closed()); err != nil {
		*a = keystate.Answer{From: keystate.FromLocal}
		return err
	}
	// A Loader may call Get. While it waits here, other loads may use its slot.
	defer origin.CallOf(ctx).Suspend().Resume(ctx)
	g.node.tenure.CheckPause(now)
	g.node.awaitJoined(ctx)
	if g.cfg.Load == nil && g.node.standing.LacksQuorum() {
		*a = keystate.Answer{From: keystate.FromLocal}
		return g.writeError(g.node.tenure.Quorum.Err())
	}
	if v := g.members.View(); v.Owns(hash) {
		if missing, ok := g.loader.Missing(hash, key); ok {
			*a = missing
			return nil
		}
		*a, err = g.loader.One(ctx, since, hash, key, g.asOwner(v, hash))
		return err
	}
	return g.keyState.Fetches.Do(ctx, since, now, hash, key, a)
}

// asOwner returns how this node loads a key that it owns.
func (g *Group) asOwner(v *peers.View, hash uint64) load.Plan {
	return load.Plan{Kind: lru.Owned, Holders: g.loader.PreviousOwners(v, hash), AsOwner: v.Owns(hash)}
}

// unsure implements load.Loader.Unsure.
func (g *Group) unsure(ctx context.Context) error {
	switch {
	case g.node.standing.IsSealed(), g.closed() != nil: // others hold the keys now
		return ErrClosed
	case ctx.Err() != nil: // not all who may hold the key have answered
		return g.loadError(ctx.Err())
	case g.node.tenure.Quorum.IsRequired() && g.node.tenure.Quorum.ServesFor() <= 0:
		return g.writeError(g.node.tenure.Quorum.Err())
	}
	return nil
}

// Held describes this node's local entry for a key, and returns false if there is none. It contacts
// no other member, and does not count as a Get.
func (g *Group) Held(key string) (Held, bool) {
	if g.cfg.Gateway != nil {
		key = g.cfg.Gateway.HeldAs(key)
	}
	a, ok := g.store.Lookup(key)
	if !ok {
		withheld := g.loader.ReportsUnknown() && g.loader.Withheld(g.space.Hash(key), key) != nil
		return Held{Withheld: withheld}, false
	}
	return Held{From: sources[a.From], Absent: a.Absent, Bytes: len(a.Data), TTL: a.TTL}, true
}

// Held describes a node's local entry for a key. See [Group.Held].
type Held struct {
	From   Source        // SourceLocal, SourceHot or SourceStale
	Absent bool          // a negative entry: the origin does not have the key
	Bytes  int           // the length of the value
	TTL    time.Duration // the remaining time to live; 0: it does not expire

	// Withheld is set only if Group.Held returns false, in a group with replicas and without an
	// origin. The node may have an entry, but cannot serve it yet: see UnreachableError.
	Withheld bool
}
