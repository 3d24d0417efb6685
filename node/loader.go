package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// A Loader reads a key's value from the origin. It returns ErrNotFound, possibly wrapped, for a key
// that the origin does not have. It must return soon after ctx ends, and must not change the
// Value's Data later. If the Value's TTL is 0, the value gets the group's TTL. If it is negative,
// the value is returned to the callers and not kept. A TTL that comes with ErrNotFound is that of
// the missing key, instead of the group's NegativeTTL. If the origin can tell whether a value has
// changed, see Previous. If it says for how long a value may be served after its TTL, see SetStale.
//
// With ctx, a Loader may Get other keys, also of its own group. But two Loaders that Get each
// other's keys deadlock until LoadTimeout.
//
// A Loader is called concurrently. While a call for a key runs, the node calls it again for the
// same key only if the key was written meanwhile, if LoadTimeout has passed, or if all callers have
// stopped waiting.
//
// The values of ctx are those of the context of the Get that began the load, such as its trace. If
// that Get came as a request from another process, they are those that Config.RequestContext
// returns. The deadline and the cancellation of the Get do not affect ctx.
type Loader func(ctx context.Context, key string) (Value, error)

// loadOne returns a Loader that calls a LoadMany with one key.
func loadOne(many func(context.Context, []string) (map[string]Value, error)) Loader {
	return func(ctx context.Context, key string) (Value, error) {
		values, err := many(ctx, []string{key})
		return origin.Pick(values, key, err)
	}
}

// Previous returns the last value that a Loader has returned for the key that is being loaded. ctx
// is that of the Loader. So the Loader can ask its origin only whether the value has changed, as
// with an HTTP validator, and return ErrUnchanged if not.
//
// Previous returns false if this node no longer has such a value. It keeps an expired one for as
// long as that may be served, and longer after KeepForPrevious. Previous also returns false if the
// key was Set or Removed since, and for a LoadMany that GetMany calls. The Value's TTL is 0.
func Previous(ctx context.Context) (Value, bool) {
	data, ok := origin.CallOf(ctx).Previous()
	return Value{Data: data}, ok
}

// KeepForPrevious makes this node keep the value that a Loader is about to return for up to a day
// after its TTL, if MaxBytes allows. Until then, Previous returns it. It is not served for longer
// than without the call, and if its TTL is negative, not at all. ctx is that of the Loader.
func KeepForPrevious(ctx context.Context) { origin.CallOf(ctx).KeepForPrevious() }

// Stale says for how long a value may be served after its TTL. Both times are cut to whole seconds.
type Stale struct {
	// WhileRefreshed is for how long it is served while it is refreshed in the background. If
	// negative, that is the group's StaleFor.
	WhileRefreshed time.Duration

	// IfError is for how long it is served if it cannot be loaded again.
	IfError time.Duration
}

// SetStale replaces the group's StaleFor for the value that a Loader is about to return. So
// SetStale(ctx, Stale{}) keeps the value from being served after its TTL. If the Loader returns an
// error instead, the call is about the previous value, which is then not served instead of the
// error unless IfError is positive. ctx is that of the Loader. For a LoadMany, the call is about
// all values.
func SetStale(ctx context.Context, s Stale) {
	origin.CallOf(ctx).SetStale(expiry.NewMark(s.WhileRefreshed, s.IfError))
}

// forOrigin is the Loader as package origin calls it.
func (load Loader) forOrigin(ctx context.Context, key string) (origin.Value, error) {
	v, err := load(ctx, key)
	return origin.Value(v), err
}

// manyLoader is the type of GroupConfig.LoadMany.
type manyLoader func(ctx context.Context, keys []string) (map[string]Value, error)

func (load manyLoader) forOrigin(ctx context.Context, keys []string) (map[string]origin.Value, error) {
	found, err := load(ctx, keys)
	values := make(map[string]origin.Value, len(found))
	for key, v := range found {
		values[key] = origin.Value(v)
	}
	return values, err
}
