package node

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// lacksTimeout is how long Lacks waits for owners.
const lacksTimeout = time.Second

// whichHeld is the Version of a GetMany that asks only which keys a member holds. Earlier releases
// would send the values. They refuse this version, because it is of a time to come.
const whichHeld = math.MaxUint64

// Lacks returns the keys for which a Get would probably query the origin, because neither this node
// nor the key's owner has a value to serve. It preserves their order.
//
// Lacks loads nothing and transfers no values, and counts neither as a Get nor as an access for
// eviction. It queries all owners concurrently, with one request for every 1,024 keys. If an owner
// does not respond within a second or before ctx ends, its keys are reported as lacking. An owner
// that runs an older release is queried key by key, counts that as an access, and may send the
// value.
func (g *Group) Lacks(ctx context.Context, keys []string) (lacking []string) {
	v, held := g.members.View(), make([]bool, len(keys))
	byOwner := make(map[*peers.Peer][]int)
	for i, key := range keys {
		held[i] = g.holds(key)
		if owner := v.Owner(g.space.Hash(key)); !held[i] && !owner.IsSelf() && g.checkKey(key) == nil {
			byOwner[owner] = append(byOwner[owner], i)
		}
	}
	ctx, cancel := context.WithTimeout(cmp.Or(ctx, context.Background()), lacksTimeout)
	defer cancel()
	owners := slices.Collect(maps.Keys(byOwner))
	task.EachUpTo(len(owners), len(owners), func(n int) {
		for some := range slices.Chunk(byOwner[owners[n]], transport.MaxKeys) {
			g.askWhichHeld(ctx, owners[n], keys, some, held)
		}
	})
	for i, key := range keys {
		if !held[i] {
			lacking = append(lacking, key)
		}
	}
	return lacking
}

// holds reports whether the store has a value to serve for a key. That is no use of the entry.
func (g *Group) holds(key string) bool {
	a, ok := g.store.Lookup(key)
	return ok && !a.Absent
}

// askWhichHeld asks a peer about the keys with some indices, and sets held for those that it holds.
func (g *Group) askWhichHeld(ctx context.Context, p *peers.Peer, keys []string, some []int, held []bool) {
	r := transport.Request{Op: transport.GetMany, Group: g.name, Peer: true, CachedOnly: true, Version: whichHeld}
	for _, i := range some {
		r.Keys = append(r.Keys, keys[i])
	}
	switch resp, err := p.Ask(ctx, &r); {
	case err != nil:
	case resp.Code == transport.BadRequest: // an earlier release
		task.Each(len(some), func(n int) {
			peek := peers.HeldRequest(g.name, r.Keys[n], transport.MaxValueBytes)
			peek.Part = &transport.Part{}
			resp, err := p.Ask(ctx, peek)
			held[some[n]] = err == nil && resp.Code == transport.OK
		})
	default:
		for n := range resp.Items {
			held[some[n]] = resp.Items[n].Code == transport.OK
		}
	}
}

// asksWhichHeld reports whether a request is one of askWhichHeld.
func asksWhichHeld(r *transport.Request) bool {
	return r.Op == transport.GetMany && r.CachedOnly && r.Version == whichHeld
}

// serveWhichHeld answers such a request.
func (g *Group) serveWhichHeld(keys []string) transport.Response {
	items := make([]transport.Response, len(keys))
	for i, key := range keys {
		if !g.holds(key) {
			items[i].Code = transport.NotCached
		}
	}
	return transport.Response{Items: items}
}
