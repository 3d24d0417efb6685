package propagation

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A load may return nothing to keep: the origin no longer has the key, or forbids caching it. Then
// no new value replaces the old one at other members. So the load counts as a Remove that came just
// before it began.
//
// Most such loads are of keys that no member holds. A Remove for each would evict real writes from
// the journals and the tombstones. So an owner that lacks the key first asks whether others have
// it.

// outdatedPatience limits each of a load's two waits for other members, in mayBeElsewhere and
// propagateOutdated. A Get must not fail because a member is unresponsive. The time is long enough
// to trip that member's circuit breaker: see peers.Peer.Ask.
const outdatedPatience = 250 * time.Millisecond

// DropOutdated makes all members drop their values of key that are older than a load. loaded is the
// load's version, and held is the version of this member's value, or 0 if it has none. Members that
// do not answer in time get the invalidation later. This member must act on the key.
func (f *Fanout) DropOutdated(ctx context.Context, hash uint64, key string, loaded, held uint64) {
	r := message.Propagation{Action: message.RemoveKey, Key: key, Entry: message.Entry{Version: hlc.PreviousWrite(loaded)}}
	mayHaveValues := held > 0 || f.mayBeElsewhere(ctx, hash, &r)
	if mayHaveValues && !f.isReplaced(key, loaded) {
		f.Store.KeyState.DropOlder(hash, key, r.Version)
		f.Store.Record(key, r.Version, false)
		f.propagateOutdated(ctx, hash, r)
	}
	f.Near.RevokeIfLent(ctx, key)
}

// isReplaced reports whether the store has a newer result than that of a load. The load must not
// invalidate the key then. A replica with that result would take it for one from a fast clock, and
// raise the key's minimum version above it. It would then reject the owner's value.
func (f *Fanout) isReplaced(key string, loaded uint64) bool {
	e, ok := f.Entries.Raw.Peek(key)
	return ok && e.Version > loaded
}

// mayBeElsewhere reports whether a snapshot or another member may have a value that invalidation
// would drop. It assumes so of an unresponsive member only if the key may once have been held here.
//
// While the origin lags, that assumption is left to the first load after the lag. Each invalidation
// would restart the lag, so that no result of a load would ever outlast it.
func (f *Fanout) mayBeElsewhere(ctx context.Context, hash uint64, invalidation *message.Propagation) bool {
	if f.Snapshot.MayHave(invalidation.Key) {
		return true
	}
	if !f.MustPropagate(hash) {
		return false
	}
	members := f.audience(f.view(), hash)
	ctx, cancel := context.WithTimeout(ctx, outdatedPatience)
	defer cancel()
	var found, unresponsive atomic.Bool
	task.Each(len(members), func(i int) {
		has, err := message.HasValue(ctx, members[i], f.Entries.Name, invalidation.Key, invalidation.Version)
		if has {
			found.Store(true)
		} else if err != nil {
			unresponsive.Store(true)
		}
	})
	state := f.Store.KeyState
	return found.Load() || (unresponsive.Load() && state.MayHaveHeld(hash) && !state.Lags(hash, invalidation.Key))
}

// propagateOutdated sends an invalidation to all members that need it, concurrently. It continues
// in the background if that takes long.
func (f *Fanout) propagateOutdated(ctx context.Context, hash uint64, invalidation message.Propagation) {
	if !f.MustPropagate(hash) {
		return
	}
	v, done := f.view(), make(chan struct{})
	propagate := func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(f.Context, order.PropagationTimeout)
		defer cancel()
		_ = f.deliverEach(ctx, v.ID, f.audience(v, hash), invalidation) // no caller waits for an outcome
	}
	if !f.Tasks.Go(propagate) {
		return
	}
	select {
	case <-done:
	case <-time.After(outdatedPatience):
	case <-ctx.Done():
	}
}
