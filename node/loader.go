package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// A Loader reads a key's value from the origin. It returns ErrNotFound, possibly wrapped, for a key
// that the origin does not have. It must return soon after ctx ends, and must not change the
// Value's Data later. If the Value's TTL is 0, the value gets the group's TTL. If it is negative,
// the value is returned to the callers and not kept. A TTL that comes with ErrNotFound is that of
// the missing key, instead of the group's NegativeTTL. If the origin can tell whether a value has
// changed, see Previous. If it says for how long a value may be served after its TTL, see SetStale.
//
// With ctx, a Loader may Get other keys, also of its own group. If these need its own key in turn,
// the Get fails with ErrCycle. If the cycle spans several members, the loads fail after
// LoadTimeout, or after MaxLoadTime if that is longer.
//
// A load goes on if all its callers stop waiting, and its value is kept. Its ctx ends after
// LoadTimeout, or earlier if nobody waits for it and another load needs its slot: see MaxLoads. A
// load keeps its slot if a stale value may stand in for it: see SoftTimeout. For loads that may
// take longer, see Progress.
//
// A Loader is called concurrently. While a call for a key runs, the node calls it again for the
// same key only if the key was written meanwhile, if its time is up, if a Loader Gets a key of a
// LoadMany that waits for a Get itself, or after SetPrivate.
//
// The values of ctx are those of the context of the Get that caused the load or the refresh, such
// as its trace. If that Get came as a request from another process, they are those that
// Config.RequestContext returns. The deadline and the cancellation of the Get do not affect ctx.
type Loader func(ctx context.Context, key string) (Value, error)

// KeyErrors is an error with which a GroupConfig.LoadMany fails single keys. The values that it
// returns for the other keys count, and a key without a value or an error is absent. The error of a
// key means what it means from a Loader. KeyErrors may be wrapped.
type KeyErrors map[string]error

// Error returns the first few keys with their errors.
func (e KeyErrors) Error() string {
	const most = 3
	var texts []string
	for _, key := range slices.Sorted(maps.Keys(e))[:min(len(e), most)] {
		texts = append(texts, fmt.Sprintf("key %q: %v", key, e[key]))
	}
	if len(e) > most {
		texts = append(texts, fmt.Sprintf("and %d more", len(e)-most))
	}
	return cmp.Or(strings.Join(texts, "; "), "no key has failed")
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

// Reserve waits until the node has memory for the value that a Loader is about to read. So loads of
// large values take turns, and stay within the memory for values in transit. ctx is that of the
// Loader, or is derived from it. For a LoadMany, bytes is the length of all values.
//
// If the length is not known, call Reserve before the buffer grows, with its new size. The memory
// is reserved until the load has ended, or until the Loader waits for a Get. Less than 32 KiB never
// wait. If three quarters of the time that ctx has left pass first, Reserve fails with
// ErrOverloaded, which the Loader should return. With a MaxLoadTime, that time is LoadTimeout at
// most.
func Reserve(ctx context.Context, bytes int) error { return origin.CallOf(ctx).Reserve(ctx, bytes) }

// Progress tells the node that a Loader is getting on, such as after each read of a body. It is
// cheap. ctx is that of the Loader, or is derived from it. With any other context, or in a group
// without a MaxLoadTime, Progress does nothing.
//
// The deadline of ctx is that of MaxLoadTime. But ctx ends earlier, also with DeadlineExceeded,
// once LoadTimeout has passed since the Loader was called or has called Progress. The time in which
// it waits in Reserve or for a Get does not count. After Group.Close, a load gets no more time.
func Progress(ctx context.Context) { keystate.RunOf(ctx).Progress() }

// WithHint returns a context whose Gets pass a hint to the Loaders that they cause, also on other
// members: see Hint. The program decides what a hint means. It is only advice, because Gets with
// different hints share a load and its value, and members of earlier releases pass on none.
func WithHint(ctx context.Context, hint uint8) context.Context { return keystate.WithHint(ctx, hint) }

// Hint returns the hint of the Get that has caused a load or a refresh, or 0 if it has none. ctx is
// that of the Loader, or is derived from it. The Loader's own Gets do not inherit the hint.
func Hint(ctx context.Context) uint8 { return keystate.RunOf(ctx).Hint() }

// Stale says for how long a value may be served after its TTL. Both times are cut to whole seconds.
type Stale struct {
	// WhileRefreshed is for how long it is served while it is refreshed in the background. If
	// negative, that is the group's StaleFor.
	WhileRefreshed time.Duration

	// IfError is for how long it is served if it cannot be loaded again. If negative, that is the
	// group's StaleIfError. Zero overrides that too.
	IfError time.Duration
}

// SetStale replaces the group's StaleFor and StaleIfError for the value that a Loader is about to
// return. So SetStale(ctx, Stale{}) keeps the value from being served after its TTL. If the Loader
// returns an error instead, the call is about the previous value. If IfError is zero, or stands for
// a StaleIfError of zero, that value is not served instead of the error, and is dropped unless it
// is fresh or served while it is refreshed. Stale{} drops it in the latter case too. With both
// times negative, it is as if there was no call. ctx is that of the Loader. For a LoadMany, the
// call is about all values.
func SetStale(ctx context.Context, s Stale) {
	origin.CallOf(ctx).SetStale(expiry.NewMark(s.WhileRefreshed, s.IfError))
}

// SetPrivate restricts the value that a Loader is about to return to the Get that began the load.
// The value is not kept, whatever its TTL. Each other Get that has waited for the load, on any
// member, then loads the key for itself. These loads run in parallel, within MaxLoads. A Get on
// another member than the key's owner has one LoadTimeout for the wait at the owner and its own
// load. Members of earlier releases may still share the value among their own callers.
//
// ctx is that of the Loader. For a LoadMany, the call is about all values. It has no effect on an
// error or a missing key, nor on another Loader that Gets the value.
func SetPrivate(ctx context.Context) { origin.CallOf(ctx).SetPrivate() }

// forOrigin is the Loader as package origin calls it.
func (load Loader) forOrigin(ctx context.Context, key string) (origin.Value, error) {
	v, err := load(ctx, key)
	return origin.Value(v), err
}

// manyLoader is the type of GroupConfig.LoadMany.
type manyLoader func(ctx context.Context, keys []string) (map[string]Value, error)

func (load manyLoader) forOrigin(ctx context.Context, keys []string) []origin.Result {
	values, err := load(ctx, slices.Clone(keys)) // it may sort them
	return origin.Split[KeyErrors](keys, values, err)
}

// loadOne is the Loader of a group that has only a LoadMany.
func (load manyLoader) loadOne(ctx context.Context, key string) (Value, error) {
	r := load.forOrigin(ctx, []string{key})[0]
	return Value(r.Value), r.Err
}
