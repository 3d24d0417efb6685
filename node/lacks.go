package node

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// lacksTimeout is how long Lacks waits for owners.
const lacksTimeout = time.Second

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
		owner := v.Owner(g.space.Hash(key))
		if !held[i] && !owner.IsSelf() && g.checkKey(key) == nil {
			byOwner[owner] = append(byOwner[owner], i)
		}
	}
	ctx, cancel := context.WithTimeout(cmp.Or(ctx, context.Background()), lacksTimeout)
	defer cancel()
	owners := slices.Collect(maps.Keys(byOwner))
	task.EachUpTo(len(owners), len(owners), func(o int) {
		for some := range slices.Chunk(byOwner[owners[o]], transport.MaxKeys) {
			for n, isHeld := range message.WhichHeld(ctx, owners[o], g.name, pick(keys, some)) {
				held[some[n]] = isHeld
			}
		}
	})
	for i, key := range keys {
		if !held[i] {
			lacking = append(lacking, key)
		}
	}
	return lacking
}

// holds reports whether the store has a value to serve for a key. It does not count as an access
// for eviction.
func (g *Group) holds(key string) bool {
	a, ok := g.store.Lookup(key)
	return ok && !a.Absent
}
