package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/keyscan"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// Held implements hook.Group.
func (g groupHooks) Held(key string) (hook.Held, bool) {
	if g.cfg.Gateway != nil {
		key = g.cfg.Gateway.HeldAs(key)
	}
	a, ok := g.store.Lookup(key)
	if !ok {
		withheld := g.loads.ReportsUnknown() && g.loads.Withheld(g.space.Hash(key), key) != nil
		return hook.Held{Withheld: withheld}, false
	}
	return hook.Held{From: string(sources[a.From]), Absent: a.Absent, Bytes: len(a.Data), TTL: a.TTL}, true
}

// lacksTimeout is how long Lacks waits for owners.
const lacksTimeout = time.Second

// Lacks returns the keys for which a Get would probably query the origin, because neither this node
// nor the key's owner has a value to serve. It preserves their order.
//
// Lacks loads nothing and transfers no values, and counts neither as a Get nor as an access for
// eviction. If an owner does not respond within a second or before ctx ends, its keys are reported
// as lacking.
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

// HeldKeys implements hook.Group.
func (g groupHooks) HeldKeys(ctx context.Context, prefix, from string, maxBytes int) (keys []string, next string, err error) {
	suffix := ""
	if g.cfg.Gateway != nil {
		suffix = g.cfg.Gateway.HeldAs("")
	}
	all := func(yield func(string, bool) bool) {
		for held := range g.store.Raw.Scan() {
			key, ok := strings.CutSuffix(held, suffix)
			if !yield(key, ok && key >= from && strings.HasPrefix(key, prefix)) {
				return
			}
		}
	}
	live := func(key string) bool {
		var v visibility.Verdict
		if e, ok := g.store.Raw.Peek(key + suffix); !ok || nearcache.IsCopy(&e) { // a check would renew its lease
			return false
		}
		return g.store.PeekChecked(key+suffix, &v) && !v.Entry.Absent && v.From != keystate.FromStale
	}
	page, err := keyscan.Scan(cmp.Or(ctx, context.Background()), all, live, maxBytes)
	if err = cmp.Or(g.closed(), err); err != nil {
		return nil, "", fmt.Errorf("node: cannot list the keys of group %q: %w", g.name, err)
	}
	return page.Keys, page.Next, nil
}
