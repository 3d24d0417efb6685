package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Typed wraps a [Group] to read and write values of type T. It has no state of its own, and is safe
// for concurrent use if its [Codec] is. It decodes the value on every Get. For typed keys, cached
// decoding and dependency tracking, use package [github.com/p2pcache/p2pcache/node/memo].
type Typed[T any] struct {
	Group *Group
	Codec Codec[T]
}

// NewTyped returns a [Typed] for an existing group.
func NewTyped[T any](g *Group, codec Codec[T]) Typed[T] { return Typed[T]{Group: g, Codec: codec} }

// TypedOrigin loads values of type T from an origin, singly, in batches, or both. If both functions
// are nil, there is no origin.
type TypedOrigin[T any] struct {
	// Load is like GroupConfig.Load. life is the value's TTL; 0 means the group's TTL.
	Load func(ctx context.Context, key string) (v T, life time.Duration, err error)

	// LoadMany is like GroupConfig.LoadMany. life is the TTL of each value; 0 means the group's
	// TTL. A value that cannot be encoded fails only its own key.
	LoadMany func(ctx context.Context, keys []string) (found map[string]T, life time.Duration, err error)
}

// NewTypedGroup is like [Node.NewGroup] for values of type T, which are loaded from origin.
// cfg.Load and cfg.LoadMany must be nil.
func NewTypedGroup[T any](n *Node, name string, cfg GroupConfig, codec Codec[T], origin TypedOrigin[T]) (Typed[T], error) {
	if cfg.Load != nil || cfg.LoadMany != nil {
		return Typed[T]{}, fmt.Errorf("node: group %q: GroupConfig.Load and LoadMany must be nil for a typed group; set them in TypedOrigin", name)
	}
	if origin.Load != nil {
		cfg.Load = TypedLoader(codec, origin.Load)
	}
	if origin.LoadMany != nil {
		cfg.LoadMany = typedLoadMany(codec, origin.LoadMany)
	}
	g, err := n.NewGroup(name, cfg)
	return NewTyped(g, codec), err
}

// Get is like [Group.Get], and decodes the value.
//
// A cached value that cannot be decoded is reloaded from the origin, even if it was Set. If the
// key's owner runs a build with a different codec, this node loads the value for itself, and reuses
// it for up to a second. Get fails if the origin's value cannot be decoded, or if the undecodable
// value was Set and no origin has its key.
func (t Typed[T]) Get(ctx context.Context, key string) (T, error) {
	var a keystate.Answer
	var decoded T
	missedAt, err := t.Group.getUncounted(ctx, time.Time{}, key, &a)
	if err == nil {
		decoded, err = t.decode(key, valueOf(&a))
		if err != nil && t.Group.cfg.Load != nil {
			values, errs := t.getAgain(ctx, []string{key})
			return values[0], errs[0]
		}
	}
	t.Group.countGet(a.From, key, missedAt, err)
	return decoded, err
}

// getAgain gets keys whose values could not be decoded, and counts their Gets. It returns a value
// or an error for each.
func (t Typed[T]) getAgain(ctx context.Context, keys []string) ([]T, []error) {
	values := make([]T, len(keys))
	return values, t.Group.getDecodable(ctx, keys, func(i int, v Value) (err error) {
		values[i], err = t.decode(keys[i], v)
		return err
	})
}

func (t Typed[T]) decode(key string, v Value) (T, error) {
	decoded, err := t.Codec.Unmarshal(t.Group.forCaller(v.Data))
	if err != nil {
		var none T
		return none, t.codecError("unmarshal", key, err)
	}
	return decoded, nil
}

func (t Typed[T]) codecError(action, key string, err error) error {
	keys := &t.Group.keys
	return fmt.Errorf("failed to %s the value of %q: %w", action, keys.ForError(key), keys.Filter(key).Error(err))
}

// GetMany is like [Group.GetMany], and decodes the values. Values that cannot be decoded are
// reloaded as in [Typed.Get], in shared calls of LoadMany. Errors from the reload are joined into
// the returned error.
func (t Typed[T]) GetMany(ctx context.Context, keys []string) (map[string]T, error) {
	g, call := t.Group, manyCall{uncounted: true}
	all := collector[T]{keys: &g.keys, values: make(map[string]T, len(keys))}
	var bad []string
	g.getMany(cmp.Or(ctx, context.Background()), &call, keys, func(i int, r *keystate.Outcome) {
		var decoded T
		key, err := keys[i], r.Err
		if err == nil {
			decoded, err = t.decode(key, valueOf(&r.Answer))
			if err != nil && g.cfg.Load != nil {
				bad = append(bad, key)
				return
			}
		}
		missedAt := call.since
		if r.From == keystate.FromLocal || r.From == keystate.FromCopy {
			missedAt = time.Time{}
		}
		g.countGet(r.From, key, missedAt, err)
		all.add(key, decoded, err)
	})
	if len(bad) > 0 {
		slices.Sort(bad)
		bad = slices.Compact(bad)
		again, errs := t.getAgain(ctx, bad)
		for i, key := range bad {
			all.add(key, again[i], errs[i])
		}
	}
	return all.values, errors.Join(all.errs...)
}

// Set encodes v and stores it with [Group.Set]. life is the value's TTL; 0 means the group's TTL.
// If v cannot be encoded, the key is invalidated as after any other failure of Set.
func (t Typed[T]) Set(ctx context.Context, key string, v T, life time.Duration) error {
	data, err := t.Codec.Marshal(v)
	if err != nil {
		t.Group.outdate(ctx, key)
		return t.codecError("marshal", key, err)
	}
	return t.Group.Set(ctx, key, Value{Data: data, TTL: life})
}

// Remove invalidates the keys with [Group.Remove].
func (t Typed[T]) Remove(ctx context.Context, keys ...string) error {
	return t.Group.Remove(ctx, keys...)
}

// TypedLoader returns a [Loader] that calls load and encodes its result. life is the value's TTL; 0
// means the group's TTL.
func TypedLoader[T any](codec Codec[T], load func(ctx context.Context, key string) (v T, life time.Duration, err error)) Loader {
	return func(ctx context.Context, key string) (Value, error) {
		v, life, err := load(ctx, key)
		if err != nil {
			return Value{TTL: life}, err // with ErrUnchanged, the TTL counts
		}
		data, err := codec.Marshal(v)
		if err != nil {
			return Value{}, fmt.Errorf("failed to marshal the value: %w", err)
		}
		return Value{Data: data, TTL: life}, nil
	}
}

// typedLoadMany is TypedLoader for many keys.
func typedLoadMany[T any](codec Codec[T], load func(context.Context, []string) (map[string]T, time.Duration, error)) func(context.Context, []string) (map[string]Value, error) {
	return func(ctx context.Context, keys []string) (map[string]Value, error) {
		found, life, failed := load(ctx, keys) // the values may be valid despite an error
		values, unencoded := make(map[string]Value, len(found)), KeyErrors{}
		for key, v := range found {
			data, err := codec.Marshal(v)
			if err != nil {
				unencoded[key] = fmt.Errorf("failed to marshal the value: %w", err)
				continue
			}
			values[key] = Value{Data: data, TTL: life}
		}
		if len(unencoded) > 0 {
			failed = errors.Join(unencoded, failed) // of two errors for a key, the last one counts
		}
		return values, failed
	}
}

// Codec encodes and decodes values of type T. Both functions are required, and are called
// concurrently. See [JSON], and package [github.com/p2pcache/p2pcache/node/protocodec] for
// protobuf.
type Codec[T any] struct {
	Marshal   func(T) ([]byte, error)
	Unmarshal func([]byte) (T, error) // owns its argument in Typed; in memo, must not modify it
}

// JSON returns a [Codec] that uses [encoding/json].
func JSON[T any]() Codec[T] {
	return Codec[T]{
		Marshal: func(v T) ([]byte, error) { return json.Marshal(v) },
		Unmarshal: func(data []byte) (v T, err error) {
			err = json.Unmarshal(data, &v)
			return v, err
		},
	}
}

// The reader of a value may be unable to decode it, because it is damaged, or because another
// program with another codec wrote it, such as another release during a rollout. Then the key's
// owner is asked for a newer value, and loads the key again if necessary. If the reader cannot
// decode that value either, owner and reader are different programs. The reader then loads the key
// for itself, and stores nothing. Otherwise the two programs would replace each other's values for
// as long as both run.

// decoding gets keys whose values a caller could not decode. It takes each step for all keys
// together, so that they share requests and calls of the origin.
type decoding struct {
	group  *Group
	keys   []string
	decode func(i int, v Value) error

	versions []uint64          // of the last value of each key that could not be decoded
	sources  []keystate.Source // of the last result of each key
	errs     []error           // of each key
}

// getDecodable calls decode with one value after another of each key, until that returns nil. It
// returns an error or nil for each key, and counts one Get for each. The group must have an origin.
func (g *Group) getDecodable(ctx context.Context, keys []string, decode func(i int, v Value) error) []error {
	ctx = cmp.Or(ctx, context.Background())
	d := decoding{
		group: g, keys: keys, decode: decode,
		versions: make([]uint64, len(keys)), sources: make([]keystate.Source, len(keys)), errs: make([]error, len(keys)),
	}
	var left []int
	call := manyCall{uncounted: true}
	g.getMany(ctx, &call, keys, func(i int, r *keystate.Outcome) { // the value may have changed since the caller tried
		d.sources[i], d.errs[i] = r.From, r.Err
		if r.Err != nil {
			return
		}
		d.errs[i] = decode(i, valueOf(&r.Answer))
		d.versions[i] = r.Version
		if d.errs[i] != nil {
			left = append(left, i)
		}
	})
	defer origin.CallOf(ctx).Suspend().Resume(ctx)
	for some := range slices.Chunk(left, maxFlights) {
		some = d.take(some, d.askOwners(ctx, some))
		d.take(some, g.loads.Reload(ctx, d.unusable(some, false)))
	}
	took := time.Since(call.since)
	for i, key := range keys {
		g.countMiss(d.sources[i], key, took, d.errs[i])
	}
	return d.errs
}

// take decodes the results for some keys, and returns the keys that need the next step.
func (d *decoding) take(some []int, results []keystate.Result) (left []int) {
	for n, i := range some {
		r := &results[n]
		d.sources[i] = r.From
		switch {
		case r.Err == nil && r.Absent && !hlc.IsWrite(d.versions[i]): // a value that was Set need not be in the origin
			d.errs[i] = ErrNotFound
		case errors.Is(r.Err, load.ErrReloaded), r.Err == nil && r.Absent:
			left = append(left, i)
		case r.Err != nil:
			d.errs[i] = fmt.Errorf("%w; reload failed: %w", d.errs[i], r.Err)
		case d.decode(i, valueOf(&r.Answer)) == nil:
			d.errs[i] = nil
		default:
			d.versions[i] = r.Version
			left = append(left, i)
		}
	}
	return left
}

// unusable describes some keys for a reload on this node, either as their owner or for its own use.
func (d *decoding) unusable(some []int, asOwner bool) []load.Unusable {
	v, keys := d.group.members.View(), make([]load.Unusable, len(some))
	for n, i := range some {
		foreign := !asOwner && !v.Owns(d.group.space.Hash(d.keys[i]))
		keys[n] = load.Unusable{Key: d.keys[i], Version: d.versions[i], Keep: asOwner, Foreign: foreign}
	}
	return keys
}

// askOwners asks the owners of some keys for newer values. The result is load.ErrReloaded if an
// owner has nothing newer, or does not answer.
func (d *decoding) askOwners(ctx context.Context, some []int) []keystate.Result {
	g, results := d.group, slices.Repeat([]keystate.Result{{Err: load.ErrReloaded}}, len(some))
	v, byOwner := g.members.View(), make(map[*peers.Peer][]int) // to indices of some
	for n, u := range d.unusable(some, false) {
		// If this node has loaded a key for itself, the owner's value could not be decoded.
		owner := v.Owner(g.space.Hash(u.Key))
		if owner.IsSelf() || g.loads.Reloaded(u) == nil {
			byOwner[owner] = append(byOwner[owner], n)
		}
	}
	owners := slices.Collect(maps.Keys(byOwner))
	task.Each(len(owners), func(o int) {
		for part := range slices.Chunk(byOwner[owners[o]], transport.MaxKeys) {
			indices := make([]int, len(part))
			for j, n := range part {
				indices[j] = some[n]
			}
			for j, r := range d.askOwner(ctx, owners[o], indices) {
				results[part[j]] = r
			}
		}
	})
	return results
}

// askOwner is askOwners for one owner, which may be Self. A request has only one version,
// the highest of its keys.
func (d *decoding) askOwner(ctx context.Context, owner *peers.Peer, some []int) []keystate.Result {
	g := d.group
	if owner.IsSelf() {
		return g.loads.Reload(ctx, d.unusable(some, true))
	}
	m := message.Get{Nested: keystate.RunOf(ctx) != nil, Hint: keystate.HintOf(ctx)}
	for _, i := range some {
		m.NewerThan = max(m.NewerThan, d.versions[i])
	}
	route := g.routeTo(ctx, owner, time.Now().Add(g.keyState.MaxTime()))
	var replies message.GetReplies
	m.SendMany(ctx, &route, pick(d.keys, some), &replies)

	results := slices.Repeat([]keystate.Result{{Err: load.ErrReloaded}}, len(some))
	var reply message.GetReply
	for n := 0; n < len(some) && replies.Next(&reply); n++ {
		key, version := d.keys[some[n]], d.versions[some[n]]
		hash := g.space.Hash(key)
		if !g.accepts(hash, key, &reply) {
			continue
		}
		var out keystate.Outcome
		g.fillOutcome(hash, &reply, &out)
		if out.Err != nil || out.Version > version {
			g.evictUpTo(key, version)
			results[n] = keystate.Result{Answer: out.Answer, Err: out.Err}
		}
	}
	return results
}
