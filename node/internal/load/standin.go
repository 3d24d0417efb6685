package load

import (
	"cmp"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// StandIn implements flight.StandIns. A fresh value that was written or handed over during the wait
// stands in too.
func (l *Loader) StandIn(key string, failed uint64) (flight.Answer, bool) {
	read := time.Now()
	a, ok := l.Store.Lookup(key)
	if !ok || a.Absent || a.From == flight.FromStale {
		a, ok = l.Store.InsteadOfError(key, expiry.Mark(failed))
	}
	a.Until = read
	return a, ok
}

// HasStandIn reports whether a value may stand in for a key's load.
func (l *Loader) HasStandIn(key string) bool {
	_, ok := l.Store.InsteadOfError(key, 0)
	return ok
}

// refusesStandIn reports whether the store keeps a value only to stand in, and a failed load has
// forbidden that. The origin has then answered, so the value must not return at the next failure.
func (l *Loader) refusesStandIn(key string, failed expiry.Mark) bool {
	_, isServed := l.Store.Lookup(key)
	_, isAllowed := l.Store.InsteadOfError(key, failed)
	return !isServed && !isAllowed && l.HasStandIn(key)
}

// caller returns how a call that began at a time waits for loads. It waits for at most three
// quarters of LoadTimeout, like a peer that has the same LoadTimeout: see flight.Caller.Due.
func (l *Loader) caller(since time.Time) flight.Caller {
	if l.Origin == nil {
		return flight.Caller{Table: l.Flights}
	}
	t := l.Expiry.Times()
	patience := min(cmp.Or(t.SoftTimeout, t.LoadTimeout/2), t.LoadTimeout/4*3)
	return flight.Caller{Table: l.Flights, StandIns: l, Since: since, Patience: patience}
}

// WithoutLoad returns the stand-in for a call that began at a time, if that call is to begin no
// load of the key. That is so in the pause after a failure, and if the call has no time left.
//
// A load that its caller will hardly wait for needs a spare slot, like a refresh. Otherwise a large
// GetMany, or the retries of many keys, would push other loads out of the queue.
func (l *Loader) WithoutLoad(ctx context.Context, since time.Time, hash uint64, key string) (flight.Answer, bool) {
	if l.Origin == nil || !l.HasStandIn(key) {
		return flight.Answer{}, false
	}
	c, failure := l.caller(since), l.Flights.Failure(hash, key)
	isLate := !time.Now().Before(c.Due(ctx))
	if failure.Pauses() || isLate && ctx.Err() != nil || (isLate || failure != nil) && !l.Origin.HasSpareSlot() {
		return l.StandIn(key, failure.Mark())
	}
	return flight.Answer{}, false
}

// findUnlessPaused is the first step of a load. The last load may have failed since its caller has
// asked WithoutLoad.
func (l *Loader) findUnlessPaused(ctx context.Context, hash uint64, key string, p Plan) (flight.Outcome, bool) {
	if failure := l.Flights.Failure(hash, key); failure.Pauses() {
		if a, ok := l.StandIn(key, failure.Mark()); ok {
			return flight.Outcome{Answer: a}, true
		}
	}
	if l.Origin != nil { // else Find may take all of the time, and Unsure must see that
		var cancel context.CancelFunc
		ctx, cancel = flight.RunOf(ctx).Limit(ctx)
		defer cancel()
	}
	return l.Find(ctx, hash, key, p.Kind, p.Holders)
}
