package memo

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

var errNilLoad = errors.New("memo: the load function must not be nil")

// GetOrLoad returns the value of a key, and calls load on a cache miss. The value is shared with
// other callers and must not be modified. A hit allocates nothing.
//
// Of all callers in the cluster that miss the key, one runs its function, and the others get that
// result. If this caller gives up, panics or dies, another one runs its own function. So all
// functions for a key must compute the same value: put everything into the key that the result
// depends on, such as the tenant.
//
// load runs at most once, on the caller's goroutine, before GetOrLoad returns. Its context is ctx,
// limited by the cache's LoadTimeout. Pass that context to nested calls, [Depend] and [SetTTL]. If
// load fails, GetOrLoad returns both of its results unchanged, unless the error means "not found":
// see [Config.NotFound]. The callers that have waited for it get only a [node.OriginError].
//
// If load calls GetOrLoad for its own key, as when two layers of a program cache the same query,
// the inner function runs as a part of load. Any other nested call for that key fails with
// [node.ErrCycle].
//
// No load can run in the background. So if a value is stale or due for a refresh, one caller
// reloads it, while the others get the cached value. In all else, GetOrLoad is like [Cache.Get].
func (c *Cache[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context) (V, error)) (V, error) {
	if load == nil {
		return *new(V), errNilLoad
	}
	return c.get(ctx, key, load)
}

// GetManyOrLoad is like [Cache.GetOrLoad] for a batch of keys, and returns what [Cache.GetMany]
// does. load gets the keys that this caller has to load, and is like [Config.LoadMany]. It may be
// called several times, one after the other. In a cache with Load and without LoadMany, it gets one
// key at a time.
func (c *Cache[K, V]) GetManyOrLoad(
	ctx context.Context, keys []K, load func(context.Context, []K) (map[K]V, error),
) (map[K]V, error) {
	if load == nil {
		return nil, errNilLoad
	}
	return c.getMany(ctx, keys, load)
}

// A miss with a function takes the path of any other miss: the key's owner decides who loads it.
// Only the last step differs. Instead of calling Config.Load, the load on this member passes a job
// to a waiting call that has a function for the key: see calls.go.
//
// That load may be another caller's, and may begin while this call waits for the network. So the
// call's lookups run on a second goroutine, and the caller's own one waits for jobs. The function
// never leaves that goroutine's stack, which is why its closure needs no allocation.

// findOrLoad is findMany for a caller with a function.
func (c *Cache[K, V]) findOrLoad(ctx context.Context, by caller, all []*lookup[K, V], with loader[K, V]) {
	all = c.beginAll(&by, all)
	call := c.calls.begin(ctx, all)
	finding, cancel := context.WithCancel(keystate.WithVolunteer(ctx, c.store.Authority.ID()))
	defer cancel()

	var cause any // of a panic, as in a Codec
	found := make(chan struct{})
	find := func(context.Context) {
		defer close(found)
		defer func() { cause = recover() }()
		c.findAll(finding, by, all)
	}
	if !c.inner.Go(find) { // the cache is closed, so no load can begin
		find(ctx)
	}
	c.serve(call, with, found)
	if cause != nil {
		panic(cause)
	}
	for _, l := range all {
		c.takeOwnResult(ctx, l)
	}
}

// serve runs the jobs of a call until its lookups have ended.
func (c *Cache[K, V]) serve(call *call[K, V], with loader[K, V], found <-chan struct{}) {
	defer c.calls.end(call)
	for {
		select {
		case j := <-call.jobs:
			c.runJob(call, j, with)
		case <-found:
			return
		}
	}
}

// runJob calls the function of a call for those loads of a job that the call has offered.
func (c *Cache[K, V]) runJob(call *call[K, V], j *job[K, V], with loader[K, V]) {
	defer close(j.done)
	loads := c.calls.take(call, j)
	if len(loads) == 0 {
		return
	}
	ctx, cancel := origin.ContextFor(call.ctx, j.ctx)
	defer cancel()
	d := dependenciesOf(j.ctx)
	c.enter(&d.frame, call, loads)
	defer d.frame.isRunning.Store(false)
	unsure := c.call(context.WithValue(ctx, dependenciesKey{}, d), loads, with)
	of := origin.CallOf(j.ctx)
	c.calls.finish(call, loads, unsure, of)

	j.unsure = unsure
	for _, l := range loads {
		hasGivenUp := l.err != nil && (deadline.Err(call.ctx) != nil || c.inner.Err() != nil)
		if hasGivenUp || of.IsPrivate() {
			l.loaded = loaded[V]{err: keystate.ErrNoLoader}
		}
	}
}

// retryWithoutLoader prepares a lookup whose load has found no function to try again, and reports
// whether it should. A recall must not give up while a call waits here: that may have the lease,
// and would load the key besides the next lessee.
func (c *Cache[K, V]) retryWithoutLoader(l *lookup[K, V]) bool {
	if !c.canLoad(l) && !c.calls.isOffered(l.name) {
		return false
	}
	l.retries++
	switch {
	case l.retries >= maxRejections: // its own call may be busy
		l.source, l.pause = fromHere, busyPoll
	case l.source == fromType:
		l.source = fromHere
	case l.isGranted: // the owner may have given the lease to another member since
		l.source = fromOwner
	}
	l.entry, l.err = nil, nil
	l.isGranted, l.hadLease = false, false
	return true
}

func (c *Cache[K, V]) canLoad(l *lookup[K, V]) bool { return l.offer != nil || c.loader.exists() }

// endIfLoaded ends a lookup whose own function has returned, and reports whether it did. The call
// may always return that result. But the lookup first has one read to get it with its tags.
func (c *Cache[K, V]) endIfLoaded(l *lookup[K, V]) bool {
	if l.offer == nil {
		return false
	}
	o := c.calls.read(l.offer)
	isDone := o.isTaken && o.result != nil && (l.wasTaken || o.isPrivate)
	if !isDone {
		l.wasTaken = o.isTaken
		return false
	}
	l.err = keystate.ErrNoLoader
	return true
}

// takeOwnResult ends a lookup with what the caller's own function has returned, unless the lookup
// has a better result. Usually it has that same value, with its tags.
func (c *Cache[K, V]) takeOwnResult(ctx context.Context, l *lookup[K, V]) {
	o := c.calls.read(l.offer)
	own := o.result
	if o.isPrivate {
		l.err = keystate.ErrNoLoader
		origin.CallOf(ctx).SetPrivate() // for a value that is built from this one
	}
	isRefused := c.cfg.Strict && l.err != nil && !errors.Is(l.err, keystate.ErrNoLoader)
	hasMissedLoad := errors.Is(l.err, keystate.ErrNoLoader) && !o.isPrivate && ctx.Err() == nil
	switch {
	case own == nil:
	case own.err != nil && errors.Is(l.err, node.ErrClosed): // that has cancelled the function
	case own.err != nil && hasMissedLoad && l.staleValue.mayStandIn(c.store, o.mark):
		// The function has failed in another caller's load, before this lookup could join that.
		l.entry, l.err = l.staleValue, nil
		l.from, l.life = keystate.FromStale, l.entry.lifeAt(c.store.Now())
		l.noteRead(c.store.Now())
	case own.err != nil && l.err != nil:
		l.err = &node.OriginError{Err: own.err}
		l.failure = own
	case own.err == nil && !isRefused && (l.err != nil || l.from == keystate.FromStale):
		// Its tags are unknown here, so nothing that is built from it may be cached.
		h := head{flags: uncached | unkept, stamps: []stamp{{Key: c.cacheTag}}}
		if !own.found {
			h.flags |= absent
		}
		l.entry, l.err = &entry[V]{head: h, name: l.name, value: own.result}, nil
		l.from, l.life = keystate.FromOrigin, 0
		l.noteRead(c.store.Now())
	}
}
