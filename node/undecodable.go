package node

import (
	"cmp"
	"context"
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
		d.take(some, g.loader.Reload(ctx, d.unusable(some, false)))
	}
	took := time.Since(call.since)
	for i, key := range keys {
		countMiss(g, d.sources[i], key, took, d.errs[i])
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
		if owner.IsSelf() || g.loader.Reloaded(u) == nil {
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
		return g.loader.Reload(ctx, d.unusable(some, true))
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
		g.takeReply(hash, &reply, &out)
		if out.Err != nil || out.Version > version {
			g.evictUpTo(key, version)
			results[n] = keystate.Result{Answer: out.Answer, Err: out.Err}
		}
	}
	return results
}
