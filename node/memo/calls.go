package memo

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// busyPoll is how often a load that waits for a busy call looks whether it still can.
const busyPoll = 5 * time.Millisecond

// calls has the calls of GetOrLoad and GetManyOrLoad that wait on this member. The zero value is
// ready to use.
type calls[K comparable, V any] struct {
	mu     sync.Mutex                // guards following, and the marked fields of calls and offers
	offers map[string][]*offer[K, V] // by the names of the keys, the oldest first
}

// call is a waiting caller with a function.
type call[K comparable, V any] struct {
	ctx    context.Context
	jobs   chan *job[K, V]
	ended  chan struct{}
	offers map[string]*offer[K, V]

	// running is that of the job for which its function is running, or nil. calls.mu guards it.
	running *keystate.Run
}

// offer is one key of a call.
type offer[K comparable, V any] struct {
	call *call[K, V]

	// calls.mu guards these.
	isTaken   bool        // the function runs for the key, or has run
	result    *loaded[V]  // nil until the function has returned
	isPrivate bool        // see node.SetPrivate
	mark      expiry.Mark // see node.SetStale
}

// job asks a call to run its function. Until done is closed, only the call may use the loads.
type job[K comparable, V any] struct {
	ctx    context.Context // of the loads
	loads  []*load[K, V]
	unsure []*load[K, V] // see Cache.call
	done   chan struct{}
}

// begin registers a call, and gives each of its lookups an offer.
func (cs *calls[K, V]) begin(ctx context.Context, all []*lookup[K, V]) *call[K, V] {
	c := &call[K, V]{
		ctx: ctx, jobs: make(chan *job[K, V]), ended: make(chan struct{}),
		offers: make(map[string]*offer[K, V], len(all)),
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.offers == nil {
		cs.offers = make(map[string][]*offer[K, V])
	}
	for _, l := range all {
		if c.offers[l.name] == nil {
			c.offers[l.name] = &offer[K, V]{call: c}
			cs.offers[l.name] = append(cs.offers[l.name], c.offers[l.name])
		}
		l.offer = c.offers[l.name]
	}
	return c
}

// end undoes begin.
func (cs *calls[K, V]) end(c *call[K, V]) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for name, own := range c.offers {
		cs.offers[name] = slices.DeleteFunc(cs.offers[name], func(o *offer[K, V]) bool { return o == own })
		if len(cs.offers[name]) == 0 {
			delete(cs.offers, name)
		}
	}
	close(c.ended)
}

// has reports whether a call waits for a key, or is loading it.
func (cs *calls[K, V]) has(name string) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.offers[name]) > 0
}

// isOffered reports whether a call could still run its function for a key.
func (cs *calls[K, V]) isOffered(name string) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.ContainsFunc(cs.offers[name], (*offer[K, V]).isOpenLocked)
}

// isOpenLocked is false while the call runs a function that has made a nested Get, because that Get
// may be waiting for the key.
func (o *offer[K, V]) isOpenLocked() bool {
	return !o.isTaken && o.call.ctx.Err() == nil && !o.call.running.Nests()
}

// read returns a copy of an offer.
func (cs *calls[K, V]) read(o *offer[K, V]) offer[K, V] {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return *o
}

// choose returns a call that can run one of some loads, or nil. It prefers one that is not busy.
func (cs *calls[K, V]) choose(loads []*load[K, V]) (chosen *call[K, V]) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, l := range loads {
		for _, o := range cs.offers[l.name] {
			switch {
			case !o.isOpenLocked():
			case o.call.running == nil:
				return o.call
			case chosen == nil:
				chosen = o.call
			}
		}
	}
	return chosen
}

// run has a call run its function for some loads, and reports whether there was one. The loads for
// which it has no result fail with keystate.ErrNoLoader.
func (cs *calls[K, V]) run(ctx context.Context, loads []*load[K, V]) (unsure []*load[K, V], ok bool) {
	for _, l := range loads {
		l.err = keystate.ErrNoLoader
	}
	for c := cs.choose(loads); c != nil && ctx.Err() == nil; c = cs.choose(loads) {
		j := &job[K, V]{ctx: ctx, loads: loads, done: make(chan struct{})}
		select {
		case c.jobs <- j:
			<-j.done
			return j.unsure, true
		case <-c.ended:
		case <-time.After(busyPoll):
		}
	}
	return nil, false
}

// take returns the loads of a job that a call has to run, and notes that it does.
func (cs *calls[K, V]) take(c *call[K, V], j *job[K, V]) (taken []*load[K, V]) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, l := range j.loads {
		if o := c.offers[l.name]; o != nil && !o.isTaken {
			o.isTaken, l.offer = true, o
			c.running = keystate.RunOf(j.ctx)
			taken = append(taken, l)
		}
	}
	return taken
}

// finish notes the results of the loads that a call has taken. Those that are unsure have none.
func (cs *calls[K, V]) finish(c *call[K, V], loads, unsure []*load[K, V], of *origin.Call) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c.running = nil
	for _, l := range loads {
		l.offer.result = new(l.loaded)
		l.offer.isPrivate, l.offer.mark = of.IsPrivate(), of.Stale()
	}
	for _, l := range unsure {
		*l.offer = offer[K, V]{call: c}
	}
}

// reopen lets the calls that have run some loads of a batch run them again, in smaller batches.
func (cs *calls[K, V]) reopen(loads []*load[K, V]) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, l := range loads {
		if l.offer != nil {
			l.offer.isTaken = false
		}
	}
}
