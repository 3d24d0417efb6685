package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/delegate"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/transport"
)

// A Loader reads a key's value from the origin. It returns [ErrNotFound], possibly wrapped, if the
// origin does not have the key. It must return promptly after ctx ends. The node copies the Value's
// Data as soon as the Loader has returned.
//
// If the Value's TTL is 0, the group's TTL applies. If it is negative, the value is returned to the
// callers but not cached. A TTL that is returned with ErrNotFound overrides
// [GroupConfig.NegativeTTL] for that key. See [Previous] for conditional requests to the origin,
// and [SetStale] for per-value stale windows.
//
// A Loader may use ctx to Get other keys, including keys of its own group. If those depend on the
// key that is being loaded, the Get fails with [ErrCycle]. If the cycle spans several members, the
// loads instead time out after LoadTimeout, or after MaxLoadTime if that is longer. [Group.Set]
// fails with ctx, because it could arrive after an invalidation, and restore a stale value.
//
// A load continues even if all its callers stop waiting, and its result is cached. Its ctx ends
// after [GroupConfig.LoadTimeout], or earlier if no caller is waiting and another load needs its
// slot. For loads that need more time, see [Progress].
//
// A Loader is called concurrently, but normally only once at a time for each key (singleflight).
// Calls for one key may overlap, for example after a write, a timeout or [SetPrivate].
//
// If a member's loads of different keys keep failing or hanging, as with a wrong password, other
// members call their Loaders for it. The first few Gets still fail. Loads may then be repeated and
// their results discarded, so a Loader must be safe to repeat. See [GroupStats.OriginBroken]. If
// the origin throttles a request, return [ErrOverloaded]. Neither that nor the errors in
// [GroupConfig.Errors] count as such failures.
//
// A load serves all callers of its key, so ctx has none of their values, deadlines or
// cancellations, on any member. Put what the result depends on, such as a tenant, into the key. To
// continue the trace of the Get that triggered the load or refresh, see [Config.RequestContext].
type Loader func(ctx context.Context, key string) (Value, error)

// KeyErrors is an error with which [GroupConfig.LoadMany] fails individual keys. The values that it
// returns for the other keys are used, and a key with neither a value nor an error is not found.
// Each key's error means the same as an error from a [Loader]. KeyErrors may be wrapped.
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
	return cmp.Or(strings.Join(texts, "; "), "no keys failed")
}

// Previous returns the last value that a [Loader] returned for the key that is being loaded. ctx
// must be the Loader's context. The Loader can use the value to revalidate, as with an HTTP ETag,
// and return [ErrUnchanged] if the origin still has the same value. The returned Value's TTL is 0.
//
// Previous returns false if this node no longer has the value. An expired value is kept as long as
// it may be served stale, and longer after [KeepForPrevious]. Previous also returns false if the
// key has since been Set or invalidated, in a LoadMany that was called for a GetMany, and for a
// value above 128 KiB in a load for another member.
func Previous(ctx context.Context) (Value, bool) {
	data, ok := origin.CallOf(ctx).Previous()
	return Value{Data: data}, ok
}

// KeepForPrevious keeps the value that a [Loader] is about to return available to [Previous] for up
// to a day after it expires, if MaxBytes allows. It does not extend the time for which the value is
// served, and a value with a negative TTL is still not served from the cache. ctx must be the
// Loader's context.
func KeepForPrevious(ctx context.Context) { origin.CallOf(ctx).KeepForPrevious() }

// Reserve blocks until the node has memory for the value that a [Loader] is about to read. It keeps
// concurrent loads of large values within the node's budget for values in transit. ctx must be the
// Loader's context, or derived from it. In a LoadMany, bytes is the total length of all values.
//
// If the length is unknown, call Reserve with the new size each time before the buffer grows. The
// reservation lasts until the load ends or the Loader waits for a Get. Values below 32 KiB need
// none.
//
// If no memory becomes free in time for the load, Reserve fails with [ErrOverloaded], which the
// Loader should return.
func Reserve(ctx context.Context, bytes int) error { return origin.CallOf(ctx).Reserve(ctx, bytes) }

// Progress reports that a [Loader] is making progress, which resets its idle timeout. It is cheap
// enough to call after each read of a response body. ctx must be the Loader's context, or derived
// from it. With any other context, or in a group without a [GroupConfig.MaxLoadTime], Progress does
// nothing.
//
// In such a group, the deadline of ctx is set by MaxLoadTime. But ctx ends earlier, also with
// [context.DeadlineExceeded], once LoadTimeout has passed since the Loader started or last called
// Progress. Time spent waiting in [Reserve] or for a Get does not count.
func Progress(ctx context.Context) { keystate.RunOf(ctx).Progress() }

// WithHint returns a context whose Gets pass a hint to the Loaders that they trigger, on any
// member: see [Hint]. The program defines what a hint means. Hints are advisory, because Gets with
// different hints share a load and its result.
func WithHint(ctx context.Context, hint uint8) context.Context { return keystate.WithHint(ctx, hint) }

// Hint returns the hint that [WithHint] attached to the Get that triggered a load or refresh, or 0
// if there is none. ctx must be the Loader's context, or derived from it. The Loader's own Gets do
// not inherit the hint.
func Hint(ctx context.Context) uint8 { return keystate.RunOf(ctx).Hint() }

// Stale holds one value's stale windows, for [SetStale]. Both begin when the value's TTL ends, and
// are truncated to whole seconds.
type Stale struct {
	// WhileRefreshed is the stale-while-revalidate window. If negative, the group's StaleFor
	// applies.
	WhileRefreshed time.Duration

	// IfError is the stale-if-error window. If negative, the group's StaleIfError applies. Zero
	// disables stale-if-error for the value.
	IfError time.Duration
}

// SetStale overrides [GroupConfig.StaleFor] and [GroupConfig.StaleIfError] for the value that a
// [Loader] is about to return. For example, SetStale(ctx, Stale{}) prevents the value from being
// served after its TTL. If both windows are negative, it is as if SetStale had not been called. ctx
// must be the Loader's context. In a LoadMany, the call applies to all values.
//
// If the Loader returns an error, the call applies to the previously cached value. If the effective
// IfError is zero, that value is not served in place of the error, and it is dropped unless it is
// still fresh or within its stale-while-revalidate window. Stale{} drops it within that window too.
func SetStale(ctx context.Context, s Stale) {
	origin.CallOf(ctx).SetStale(expiry.NewMark(s.WhileRefreshed, s.IfError))
}

// SetPrivate restricts the value that a [Loader] is about to return to the Get that started the
// load. The value is not cached, whatever its TTL. Every other Get that was waiting for the load,
// on any member, then runs its own load. These loads run in parallel, subject to MaxLoads. One
// LoadTimeout may have to cover both the wait and the second load.
//
// ctx must be the Loader's context. In a LoadMany, the call applies to all values. It has no effect
// on an error or a missing key, nor on another Loader that Gets the value.
func SetPrivate(ctx context.Context) { origin.CallOf(ctx).SetPrivate() }

// forOrigin adapts the Loader to the signature that package origin calls.
func (load Loader) forOrigin(ctx context.Context, key string) (origin.Value, error) {
	v, err := load(ctx, key)
	return origin.Value(v), err
}

// manyLoader is the type of GroupConfig.LoadMany.
type manyLoader func(ctx context.Context, keys []string) (map[string]Value, error)

func (load manyLoader) forOrigin(ctx context.Context, keys []string) []origin.Result {
	values, err := load(ctx, slices.Clone(keys)) // LoadMany may reorder its argument
	return origin.Split[KeyErrors](keys, values, err)
}

// loadOne is the Loader of a group that has only a LoadMany.
func (load manyLoader) loadOne(ctx context.Context, key string) (Value, error) {
	r := load.forOrigin(ctx, []string{key})[0]
	return Value(r.Value), r.Err
}

// newOrigin creates the group's Origin, and connects it to package delegate. That package runs the
// group's loads on other members while the origin is failing on this member.
func (g *Group) newOrigin(cfg origin.Config) *origin.Origin {
	cfg.Subject = g.options.Subject
	cfg.SharesLoads = g.options.SharesLoads
	cfg.Expected = slices.DeleteFunc(slices.Clone(g.cfg.Errors), func(err error) bool { return errors.Is(err, g.options.Denial) })
	if g.options.Local || g.options.LoadsHere {
		return origin.New(cfg)
	}
	n := g.node
	cfg.Delegate = g.delegate.Load
	cfg.Log = &n.log
	cfg.Group = g.name
	cfg.Member = n.name
	known := append(slices.Clone(g.cfg.Errors), ErrNotFound, ErrOverloaded, ErrTooLarge, ErrUnchanged, context.DeadlineExceeded)
	g.delegate = delegate.Dispatcher{
		Authority: &n.authority,
		Name:      g.name, Member: n.name, Context: g.ctx, Tasks: &g.tasks, Log: &n.log,
		Origin: origin.New(cfg), KeyState: &g.keyState, Members: g.members, Space: g.space,
		MaxKeyBytes: g.cfg.MaxKeyBytes, MaxLoadKeys: g.loads.MaxKeys(), Trace: n.cfg.TraceParent,
		Encode: func(err error) (text, causes string) {
			if failed, ok := err.(*OriginError); ok { //nolint:errorlint // the outermost only
				err = failed.Err
			}
			return err.Error(), cause.Encode(err, known)
		},
		Decode: func(text, causes string) error { return cause.Decode(text, causes, known) },
	}
	g.delegate.Init()
	return g.delegate.Origin
}

// serveLoad answers a request of message.KindLoad.
func (h *handler) serveLoad(ctx context.Context, r *transport.Request) transport.Response {
	m, err := message.ParseLoad(message.Payload(r))
	if err != nil {
		return message.Answer{Err: err}.Encode()
	}
	g, ok := h.groups.find(m.Group)
	if !ok {
		return delegate.Declined.Encode()
	}
	serve := g.delegate.Serve
	if m.IsRecall {
		serve = g.leases.ServeRecall
	}
	reply := serve(ctx, &m)
	if g.closed() != nil { // the Loader may have failed only because the group was closed
		return delegate.Declined.Encode()
	}
	return reply.Encode()
}
