package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// Previous returns the last value that a Loader has returned for the key that is being loaded. ctx
// is that of the Loader. So the Loader can ask its origin only whether the value has changed, as
// with an HTTP validator, and return ErrUnchanged if not.
//
// Previous returns false if this node no longer has such a value. It keeps an expired one for as
// long as that may be served, and longer after KeepForPrevious. Previous also returns false if the
// key was Set or Removed since, and for a LoadMany that GetMany calls. The Value's TTL is 0.
func Previous(ctx context.Context) (Value, bool) {
	slot, _ := ctx.Value(loadSlotKey{}).(*loadSlot)
	if slot == nil || slot.previous == nil {
		return Value{}, false
	}
	return *slot.previous, true
}

// KeepForPrevious makes this node keep the value that a Loader is about to return for up to a day
// after its TTL, if MaxBytes allows. Until then, Previous returns it. It is not served for longer
// than without the call, and if its TTL is negative, not at all. ctx is that of the Loader.
func KeepForPrevious(ctx context.Context) {
	if slot, ok := ctx.Value(loadSlotKey{}).(*loadSlot); ok {
		slot.stale.Or(uint64(forPrevious))
	}
}

// previousFor is for how long KeepForPrevious keeps a value.
const previousFor = 24 * time.Hour

// onlyForPrevious returns what the store keeps of a value that must not be served.
func (g *Group) onlyForPrevious(value []byte) *lru.Entry {
	m := markOf(Stale{}) | forPrevious
	return &lru.Entry{Value: value, TTL: g.afterTTL(m), Kind: lru.Owned, Mark: uint64(m)}
}

// loadKey calls the Loader for a key, and resolves ErrUnchanged. If the key was written while the
// Loader ran, its answer may be about what was there before, so it is asked again.
func (g *Group) loadKey(ctx context.Context, key string) (loadedValue, error) {
	hash := g.space.Hash(key)
	minVersion := g.flights.MinVersion(hash, key) // first: a write may come before the value is read
	previous := g.previous(key)
	v, err := g.callLoader(ctx, key, previous)
	switch {
	case previous == nil || !errors.Is(err, ErrUnchanged):
		return v, err
	case g.flights.MinVersion(hash, key) != minVersion:
		return g.callLoader(ctx, key, nil)
	}
	v.Data = previous.Data
	return v, nil
}

// previous returns what this node holds of a key for Previous, or nil.
func (g *Group) previous(key string) *Value {
	e, ok := g.store.Get(key)
	if !ok || e.Absent || e.Kind != lru.Owned || hlc.IsWrite(e.Version) || g.isHidden(key, e.Version) {
		return nil
	}
	return &Value{Data: e.Value}
}
