package node

import (
	"cmp"
	"context"
	"fmt"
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

// Lacks returns the keys for which a Get would probably query the origin, because neither this node
// nor the key's owner has a value to serve. It preserves their order.
//
// Lacks loads nothing and transfers no values, and counts neither as a Get nor as an access for
// eviction. If an owner does not respond within a second or before ctx ends, its keys are reported
// as lacking.
func (g *Group) Lacks(ctx context.Context, keys []string) (lacking []string) {
	unheld := slices.DeleteFunc(slices.Clone(keys), g.holds)
	g.describeAll(cmp.Or(ctx, context.Background()), g.members.View(), unheld, func(i int, d message.Description) {
		if !d.IsHeld {
			lacking = append(lacking, unheld[i])
		}
	})
	return lacking
}

// describeTimeout is how long describeAll waits for owners.
const describeTimeout = time.Second

// describeAll asks the owners of keys in v about them, and then calls each for every key, in order.
func (g *Group) describeAll(ctx context.Context, v *peers.View, keys []string, each func(int, message.Description)) {
	all := make([]message.Description, len(keys))
	var owners []*peers.Peer // in a fixed order, so that a simulation can be replayed
	byOwner := make(map[*peers.Peer][]int)
	for i, key := range keys {
		switch owner := v.Owner(g.space.Hash(key)); {
		case owner.IsSelf():
			all[i] = g.describe(key)
		case g.checkKey(key) == nil:
			if byOwner[owner] == nil {
				owners = append(owners, owner)
			}
			byOwner[owner] = append(byOwner[owner], i)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	task.EachUpTo(len(owners), len(owners), func(o int) {
		for some := range slices.Chunk(byOwner[owners[o]], transport.MaxKeys) {
			for n, d := range message.Describe(ctx, owners[o], g.name, pick(keys, some)) {
				all[some[n]] = d
			}
		}
	})
	for i, d := range all {
		each(i, d)
	}
}

func (g *Group) describe(key string) message.Description {
	d, hash := message.Description{IsHeld: g.holds(key)}, g.space.Hash(key)
	if g.claim.Acts(hash) {
		d.UnwrittenFor = g.keyState.UnwrittenFor(hash, key)
	}
	return d
}

// MayBeWritten implements inner.Backend. An owner knows all writes since the Moment only if no
// other member can have ordered one.
func (i backend) MayBeWritten(ctx context.Context, since visibility.Moment, keys []string) []bool {
	g := i.group
	written := slices.Repeat([]bool{true}, len(keys))
	if since.View.HasUnclearedPlacements() || !g.node.authority.Serves() {
		return written
	}
	ctx, cancel := g.loads.Patience(ctx, time.Now())
	defer cancel()
	g.describeAll(ctx, since.View, keys, func(n int, d message.Description) {
		isKnown := g.members.View().HasSamePlacement(since.View)
		// Only the wall clock runs while the machine is suspended.
		elapsed := max(time.Since(since.At), time.Since(since.At.Round(0)))
		written[n] = !isKnown || d.UnwrittenFor-d.UnwrittenFor/rateShare <= elapsed+g.cfg.OriginLag
	})
	return written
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
