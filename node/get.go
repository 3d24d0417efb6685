package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// The path of a Get:
//
//	Get          answers from the store, if it can
//	miss         asks the ring who owns the key
//	  load       this node does: peers that may hold the key are asked first, and then the Loader
//	  fetch      a peer does: the owner is asked, else the next owner on the ring, else this node
//	             loads the key itself: see fetch.go
//
// Concurrent misses of a key share one load and one fetch: see package flight.
// GetMany does the same for many keys at once: see getmany.go and loadmany.go.

// Get returns a key's value from this node's store, from the key's owner, or from the origin. It
// fails with ErrNotFound, ErrTooLarge, ErrOverloaded, ErrClosed, an *OriginError, or the error of
// ctx if ctx ends first. A load that other callers wait for goes on when ctx ends.
func (g *Group) Get(ctx context.Context, key string) (Value, error) {
	var e lru.Entry
	held := g.store.Read(key, &e)
	if held && g.isTrustedValue(&e) && g.needsNoRefresh(&e) {
		if n := g.counts.gets.add(flight.FromLocal, 1); g.sampling.picks(n) {
			g.sampleHit(flight.FromLocal, key)
		}
		return Value{Data: e.Value, TTL: g.freshFor(&e)}, nil
	}
	var a flight.Answer
	if err := g.answer(ctx, key, held, &e, &a); err != nil {
		return Value{}, err
	}
	return valueOf(&a), nil
}

// isTrustedValue reports whether an entry is a value that this node owns and does not hide.
//
// If it also needsNoRefresh, it is returned as it is, without serveHit. Most hits are of this kind.
// The two functions are apart so that both are inlined: a call makes such a hit 7 % slower.
func (g *Group) isTrustedValue(e *lru.Entry) bool {
	return e.Kind == lru.Owned && !e.Absent && g.node.tenure.Trusts(e.Version) && !g.flights.MayBeRemoved(e.Version) &&
		!g.handoff.MayHaveStrays()
}

// needsNoRefresh reports whether an owned entry is certainly neither stale nor due for a refresh.
func (g *Group) needsNoRefresh(e *lru.Entry) bool {
	return e.TTL == 0 || e.Mark == 0 && g.isFarFromEnd(g.freshFor(e))
}

// freshFor returns the TTL of the value in an owned entry without a mark. It is 0 if the value does
// not expire, or is stale.
func (g *Group) freshFor(e *lru.Entry) time.Duration { return max(0, e.TTL-g.cfg.StaleFor) }

// answer fills in what is known of a key. If held is true, e is the store's entry for it.
func (g *Group) answer(ctx context.Context, key string, held bool, e *lru.Entry, a *flight.Answer) (err error) {
	if err := g.checkKey(key); err != nil {
		return err
	}
	if held && g.serveHit(key, e, a) {
		g.countHit(a.From, key)
	} else {
		started := time.Now()
		err = g.miss(ctx, started, g.space.Hash(key), key, a)
		g.countMiss(a.From, key, time.Since(started))
	}
	if err == nil && a.Absent {
		err = ErrNotFound
	}
	return err
}

// serveHit answers with an entry of the store, and reports whether it could. A hidden entry is a
// miss, and so is a stray. For one that is due for a refresh, see hitDue.
func (g *Group) serveHit(key string, e *lru.Entry, a *flight.Answer) bool {
	return g.answerIfCurrent(key, e, a) && !g.handoff.IsStray(key, e) && (!g.isDue(a) || g.hitDue(key, a))
}

// hitDue decides about an entry that is due for a refresh. The owner of the key serves it, and
// refreshes it in the background. Other members serve it only while it is fresh.
func (g *Group) hitDue(key string, a *flight.Answer) bool {
	hash := g.space.Hash(key)
	if !g.members.View().Owns(hash) {
		return a.From != flight.FromStale
	}
	g.refreshIfDue(hash, key, a, func() float64 { return g.hotKeys.observe(hash, time.Since(g.made)) })
	return true
}

// miss gets a key that the store does not answer for. If this node owns the key, it joins the key's
// load flight, and else the fetch flight. The caller passes the current time, to save a reading of
// the clock.
func (g *Group) miss(ctx context.Context, now time.Time, hash uint64, key string, a *flight.Answer) (err error) {
	ctx = cmp.Or(ctx, context.Background())
	if err := cmp.Or(ctx.Err(), g.closed()); err != nil {
		*a = flight.Answer{From: flight.FromLocal}
		return err
	}
	// A Loader may call Get. While it waits here, other loads may use its slot.
	defer releaseSlotWhileWaiting(ctx).reacquire(ctx)
	g.node.tenure.CheckPause(now)
	g.node.awaitJoined(ctx)
	if v := g.members.View(); v.Owns(hash) {
		*a, err = g.flights.Do(ctx, hash, key, g.load(hash, key, lru.Owned, g.previousOwners(v, hash)))
		return err
	}
	return g.flights.DoInline(ctx, now, hash, key, a)
}

// get is Get for callers in this package, which need the whole answer.
func (g *Group) get(ctx context.Context, key string, a *flight.Answer) error {
	var e lru.Entry
	held := g.store.Read(key, &e)
	return g.answer(ctx, key, held, &e, a)
}

// hit answers from the store, and reports whether it could.
func (g *Group) hit(key string, a *flight.Answer) bool {
	var e lru.Entry
	return g.store.Read(key, &e) && g.serveHit(key, &e, a)
}

// lookup answers from the store. Unlike hit, it refreshes nothing, and also returns stale values.
func (g *Group) lookup(key string) (a flight.Answer, ok bool) {
	ok = g.lookupInto(key, &a)
	return a, ok
}

// lookupInto is lookup for callers with memory for the answer, which is too large to be copied for
// each hit.
func (g *Group) lookupInto(key string, a *flight.Answer) bool {
	var e lru.Entry
	return g.store.Read(key, &e) && g.answerIfCurrent(key, &e, a)
}

// answerIfCurrent turns an entry of the store into an answer. It returns false if the entry is
// hidden, has expired, or is a copy without a lease.
func (g *Group) answerIfCurrent(key string, e *lru.Entry, a *flight.Answer) bool {
	if copies.IsCopy(e) && !g.loans.IsCurrent(key, e) || g.isHidden(key, e.Version) {
		return false
	}
	g.answerFrom(e, a)
	return !a.Expired
}

// answerFrom turns an entry of the store into an answer.
func (g *Group) answerFrom(e *lru.Entry, a *flight.Answer) {
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, e.TTL, e.Absent, flight.FromLocal, e.Version
	a.Flags, a.Touched = flight.FlagsOf(e)
	a.Mark = uint64(staleOf(e))
	switch {
	case copies.IsCopy(e):
		a.From, a.TTL = flight.FromHot, copies.LifeOf(e)
	case e.Kind == lru.Hot:
		a.From = flight.FromHot
	case !e.Absent && e.TTL > 0:
		g.setLife(e, a)
	}
}

// countHit counts a hit, and looks at some of them more closely.
func (g *Group) countHit(from flight.Source, key string) {
	if n := g.counts.gets.add(from, 1); g.sampling.picks(n) {
		g.sampleHit(from, key)
	}
}

// sampleHit times a hit and counts its key, for all the hits that it stands for. It looks the key
// up a second time and times that, because to read the clock before every hit would take longer
// than the hit.
func (g *Group) sampleHit(from flight.Source, key string) {
	started := time.Now()
	e, _ := g.store.Get(key)
	took, weight := time.Since(started), g.sampling.weight()
	g.counts.seconds[from].observe(took, weight)
	g.countKey(key, weight)
	g.loans.ReportHit(lend.Tag(e.Tag), key)
}

// load returns what a load flight runs. It looks for the key in the store and at holders, which are
// peers that may hold it, and then calls the Loader. What it gets is kept as an entry of this kind.
func (g *Group) load(hash uint64, key string, kind lru.Kind, holders []*peers.Peer) func(context.Context) flight.Outcome {
	return func(ctx context.Context) flight.Outcome {
		if out, ok := g.find(ctx, hash, key, kind, holders); ok {
			return out
		}
		if g.cfg.Load == nil {
			if g.node.sealed.Load() { // others hold the keys now
				return flight.Outcome{Answer: flight.Answer{From: flight.FromOrigin}, Err: ErrClosed}
			}
			if err := ctx.Err(); err != nil { // not all who may hold the key have answered
				return flight.Outcome{Answer: flight.Answer{From: flight.FromOrigin}, Err: g.loadError(err)}
			}
			// A hidden entry stays: a log may still show that it is current.
			return flight.Outcome{Answer: flight.Answer{Absent: true, From: flight.FromOrigin}}
		}
		a, err := g.askOrigin(ctx, key)
		return g.cacheLoaded(key, a, err, kind)
	}
}

// find looks for a key in the store and at holders. If the key is missing, its copies must not be
// served any more either, so find revokes them.
func (g *Group) find(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool) {
	if v := g.members.View(); v.Holds(hash, g.cfg.Replicas) {
		g.tenure.AwaitTakeover(ctx, v.Serial, hash)
	}
	g.node.handoff.ExpectStray(&g.handoff, hash)
	out, ok := g.search(ctx, hash, key, kind, holders)
	if !ok {
		g.loans.RevokeIfLent(ctx, key) // if ctx has ended, the caller fails
	}
	return out, ok
}

// search is find without the waits for other members. It starts over if members have turned out to
// lack the group: others hold the key then. Without an origin, it also does if the key was written
// meanwhile. What peers held before the write is rejected then, but the key is not absent.
func (g *Group) search(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool) {
	for crossed := 0; crossed < maxCrossed; {
		g.awaitLogs(ctx, key, g.logPatience(hash))
		v, minVersion := g.members.View(), g.flights.MinVersion(hash, key)
		alone := g.isWarming(v) && g.isOnlyHolder(v, hash) // first: the last stray may be on its way
		if a, ok := g.lookup(key); ok && a.From != flight.FromStale {
			return flight.Outcome{Answer: a}, true
		}
		if alone {
			break
		}
		if a, ok := g.peekAt(ctx, hash, key, holders); ok {
			return g.cacheOutcome(a, kind), true
		}
		if now := g.members.View(); now.Term() != v.Term() && slices.ContainsFunc(holders, now.Lacks) {
			holders = g.holdersElsewhere(now, hash)
			continue
		}
		if g.cfg.Load != nil {
			break
		}
		// The key may be at a member that only seems to be dead, because its gossip is lost.
		if g.isWarming(v) || len(v.RecentlyFailed()) > 0 {
			if a, ok := g.peekWidely(ctx, hash, key); ok {
				return flight.Outcome{Answer: a}, true
			}
		}
		// A peer may have handed the key over to this node, and dropped it, before it was asked.
		if a, ok := g.lookup(key); ok && a.From != flight.FromStale {
			return flight.Outcome{Answer: a}, true
		}
		// A member that was told of a write cannot tell whether that was a Set or a Remove.
		if g.flights.MinVersion(hash, key) == minVersion {
			break
		}
		crossed++
	}
	return flight.Outcome{}, false
}

// logPatience returns how long a load waits for the logs of other members. With an origin, it keeps
// time for the Loader. A load in place of the owner has none to spare: its caller has waited for
// the owner already.
func (g *Group) logPatience(hash uint64) time.Duration {
	switch {
	case g.cfg.Load == nil:
		return maxLife
	case g.members.View().Owns(hash):
		return g.cfg.LoadTimeout / 3
	}
	return 0
}

// askOrigin gets a key from the Loader.
func (g *Group) askOrigin(ctx context.Context, key string) (flight.Answer, error) {
	v, err := g.loadKey(ctx, key)
	return g.loaded(key, v, err)
}

// callLoader calls the Loader, for which previous is the result of Previous.
func (g *Group) callLoader(ctx context.Context, key string, previous *Value) (v loadedValue, err error) {
	v.stale, err = g.callOrigin(ctx, previous, func(ctx context.Context) (err error) {
		v.Value, err = g.cfg.Load(ctx, key)
		return err
	})
	return v, err
}

// loadedValue is what a Loader has returned, and what it has passed to SetStale.
type loadedValue struct {
	Value
	stale staleMark
}

// callOrigin runs call, which calls a Loader, once it has a slot for that. It counts the load even
// if the Loader panics. stale is what the Loader has passed to SetStale.
func (g *Group) callOrigin(ctx context.Context, previous *Value, call func(context.Context) error) (stale staleMark, err error) {
	if err := g.loads.acquire(ctx); err != nil {
		return 0, err
	}
	slot := &loadSlot{loads: g.loads, previous: previous, held: true}
	// This is counted like a Get that never ends. So a Get that the Loader started, and that still
	// runs when the Loader has returned, does not take the slot back.
	defer slot.release()
	started := time.Now()
	err = flight.ErrGoexit
	defer func() {
		answered := err == nil || errors.Is(err, ErrNotFound) || previous != nil && errors.Is(err, ErrUnchanged)
		g.counts.load(time.Since(started), !answered)
	}()
	err = call(context.WithValue(ctx, loadSlotKey{}, slot))
	return staleMark(slot.stale.Load()), err
}

// loaded turns what a Loader has returned for a key into an answer.
func (g *Group) loaded(key string, v loadedValue, err error) (flight.Answer, error) {
	a := flight.Answer{From: flight.FromOrigin, Mark: uint64(v.stale)}
	if errors.Is(cmp.Or(err, g.checkValue(v.Value)), ErrTooLarge) {
		a.Mark = uint64(markOf(Stale{})) // the origin has answered, so no old value may replace the error
	}
	switch {
	case errors.Is(err, ErrOverloaded):
		return a, g.loadError(err)
	case errors.Is(err, ErrNotFound):
		g.size.noteNone()
		a.Absent, a.TTL = true, cmp.Or(v.TTL, g.cfg.NegativeTTL)
		return a, nil
	case err != nil:
		g.size.noteNone()
		return a, g.loadError(err)
	}
	g.size.note(g.space.Hash(key), len(v.Data))
	if err := g.checkValue(v.Value); err != nil {
		return a, err
	}
	a.Data, a.TTL = found(v.Data, 0).Data, g.jittered(g.life(v.TTL))
	return a, nil
}

// loadError turns a load's error into one for the callers of Get. It is ErrClosed if the node was
// closed, ErrOverloaded if the load, or one that the Loader waited for, got no slot, and else an
// *OriginError.
func (g *Group) loadError(err error) error {
	switch {
	case g.closed() != nil:
		return ErrClosed
	case errors.Is(err, ErrOverloaded):
		return ErrOverloaded
	}
	return &OriginError{Err: opaque(err)}
}

// opaque returns an error with the same text as err if that wraps an error of this package, and
// else err. A Loader may return such an error, for example from a Get in another cluster. Other
// nodes get only its text, and errors.Is must find the same on all nodes.
func opaque(err error) error {
	var unreachable *UnreachableError
	var origin *OriginError
	if errors.As(err, &unreachable) || errors.As(err, &origin) {
		return errors.New(err.Error())
	}
	for _, ours := range []error{ErrTooLarge, ErrClosed, ErrUnknownGroup, context.Canceled} {
		if errors.Is(err, ours) {
			return errors.New(err.Error())
		}
	}
	return err
}

// cacheLoaded is cacheOutcome for a load that may have failed. Then an expired value may replace
// the error.
func (g *Group) cacheLoaded(key string, a flight.Answer, err error, kind lru.Kind) flight.Outcome {
	if err == nil {
		return g.cacheOutcome(a, kind)
	}
	if m := staleMark(a.Mark) &^ forPrevious; m == 0 || m.ifError() > 0 {
		if old, ok := g.insteadOfError(key); ok {
			return flight.Outcome{Answer: old}
		}
	}
	return flight.Outcome{Answer: a, Err: err}
}

// cacheOutcome decides what the store keeps of an answer. A value with a negative TTL is returned
// but not kept.
func (g *Group) cacheOutcome(a flight.Answer, kind lru.Kind) flight.Outcome {
	life := a.TTL
	if a.TTL < 0 {
		a.TTL = flight.NearlyOver
	}
	switch {
	case kind == lru.Hot && g.cfg.HotTTL < 0:
		return flight.Outcome{Answer: a}
	case a.Absent && life > 0 && kind == lru.Hot:
		return flight.Outcome{Answer: a, Keep: &lru.Entry{Absent: true, TTL: min(life, g.handoff.InPlaceFor()), Kind: kind}}
	case a.Absent && life > 0:
		return flight.Outcome{Answer: a, Keep: &lru.Entry{Absent: true, TTL: life, Kind: kind}}
	case life < 0 && !a.Absent && kind == lru.Owned && staleMark(a.Mark)&forPrevious != 0:
		return flight.Outcome{Answer: a, Keep: g.onlyForPrevious(a.Data), Drop: true}
	case a.Absent || life < 0:
		return flight.Outcome{Answer: a, Drop: true}
	}
	keep := g.entry(a.Data, a.TTL, kind)
	keep.Mark = flight.MarkOf(a.Flags, a.Touched)
	if a.Mark != 0 && kind == lru.Owned && a.TTL > 0 {
		keep.TTL, keep.Mark = keep.TTL-g.cfg.StaleFor+g.afterTTL(staleMark(a.Mark)), a.Mark
	}
	return flight.Outcome{Answer: a, Keep: keep}
}

// replicateTimeout bounds the time to copy one entry to the other replicas.
const replicateTimeout = 5 * time.Second

// replicate copies what a load has stored to the other replicas of the key, in the background. If
// this node is leaving, it copies to the next owners. If too many copies are waiting, it gives up:
// a copy only saves a load. If the key's holders did not answer, they get the value later.
func (g *Group) replicate(hash uint64, key string) {
	n := g.node
	if !n.handoff.IsLeaving() {
		if e, ok := g.store.Get(key); ok && e.Kind == lru.Owned && !g.members.View().Holds(hash, g.cfg.Replicas) {
			n.handoff.Misplaced(&g.handoff, hash, key)
			return
		}
		if g.cfg.Replicas == 1 {
			return
		}
	}
	n.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, replicateTimeout)
		defer cancel()
		if g.replicating.acquire(ctx) != nil {
			return
		}
		defer g.replicating.release()
		if e, ok := g.store.Get(key); ok && g.mayHandOver(ctx, key, e.Version) {
			n.handoff.Replicate(ctx, &g.handoff, hash, key)
		}
	})
}
