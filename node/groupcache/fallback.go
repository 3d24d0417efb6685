package groupcache

import (
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// A node caches only under a lease, and asks only the members of its view. A program that was
// written for golang/groupcache expects more, so each Group has two fallback caches outside of the
// pool's node:
//
//	alone     what the Getter has loaded while the node had no lease
//	fetched   some of what was fetched from peers in groupcache's protocol
//
// No lease protects these entries. Instead, a write succeeds only after every listed peer has
// dropped them: see invalidate.go. Entries never move from these caches into the node.
//
// That is an exception in docs/trust.md. A writer whose list lacks a process cannot tell these
// histories apart:
//
//  1. No such process exists.
//  2. It has no majority, and serves the old value from its fallback.

// awaitNode reports whether the pool's node serves the group's Gets. If not, the fallback does.
func (g *Group) awaitNode(ctx context.Context) bool {
	p := g.pool.Load()
	switch {
	case p == nil:
		return false
	case !p.hasFallback():
		return true
	case !p.awaitCluster(ctx):
		g.leasedView.Store(0)
		return false
	case g.leasedView.Load() == 0:
		g.noteView(hook.Of(p.node).View())
	}
	return true
}

// ended is a context that has ended, for calls that must not wait.
var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// awaitCluster waits while a lease is about to come, because the fallback's entries are dropped
// then. It leaves the fallback half of the caller's time.
func (p *HTTPPool) awaitCluster(ctx context.Context) bool {
	hooks := hook.Of(p.node)
	if hooks.AwaitCluster(ended) {
		return true
	}
	if hooks.LackedQuorum(time.Now()) {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	if p.nodeAsks.Load() && p.isHalfGroupcache(ctx) {
		ctx = ended
	}
	return hooks.AwaitCluster(ctx)
}

// isHalfGroupcache reports whether so many peers run golang/groupcache that the rest are no
// majority.
func (p *HTTPPool) isHalfGroupcache(ctx context.Context) bool {
	ring := p.peers.Load()
	for _, peer := range ring.others {
		peer.lastStatus() // starts the probes together
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	count := 0
	for _, peer := range ring.others {
		if peer.status(ctx) == runsGroupcache {
			count++
		}
	}
	return 2*count >= len(ring.listed)
}

// hasFallback reports whether the pool may cache without a lease. With gossip and no list, the
// other members would exclude this one, and their writes would succeed without reaching it.
func (p *HTTPPool) hasFallback() bool {
	return p.opts.Node.Gossip == "" || len(p.peers.Load().listed) > 0
}

// noteView empties the fallback caches when the node gets a lease, or one for another view. Writes
// may have failed before that, and the node's retries of those reach only the nodes.
func (g *Group) noteView(view hook.View) {
	var leased uint64
	if view.HasLease {
		leased = view.Number
	}
	if g.leasedView.Swap(leased) != leased && leased != 0 {
		g.alone.purge()
		g.fetched.purge()
	}
}

// hasLeft reports whether the pool's node is closed, so that no invalidation reaches the group.
func (g *Group) hasLeft() bool { return g.pool.Load() != nil && g.backend.Err() != nil }

// haveAllLeft reports whether there are groups, and none of them caches any more.
func haveAllLeft() bool {
	all := slices.DeleteFunc(allGroups(), func(g *Group) bool { return g.pool.Load() == nil })
	return len(all) > 0 && !slices.ContainsFunc(all, func(g *Group) bool { return !g.hasLeft() })
}

// getAfterLeave loads a key without sharing an entry or a load that is older than the call.
func (g *Group) getAfterLeave(ctx context.Context, key string) (node.Value, error) {
	if err := g.alone.remove([]string{key}, false); err != nil {
		return node.Value{}, err
	}
	return g.alone.get(ctx, key, g.aloneConfig)
}

// keepsAlone reports whether Group.alone keeps what it loads.
func (g *Group) keepsAlone() bool {
	p := g.pool.Load()
	return p == nil || (p.hasFallback() && !g.hasLeft() && !hook.Of(p.node).View().HasLease)
}

// ServeGet implements groupcachehook.Pool. It never asks a peer in groupcache's protocol: that peer
// may have another ring, and the two would wait for each other.
func (p poolHooks) ServeGet(ctx context.Context, group, key string) (value []byte, served bool, err error) {
	g := GetGroup(group)
	if g == nil || g.awaitNode(ctx) {
		return nil, false, nil
	}
	v, err := g.alone.get(ctx, key, g.aloneConfig)
	return v.Data, true, err
}

// removeTimeout only guards against a hang: a node without peers removes keys without waiting.
const removeTimeout = time.Second

// remove invalidates keys, or the keys with one prefix, including their loads in progress.
func (p *privateGroup) remove(keys []string, isPrefix bool) error {
	g := p.made.Load()
	if g == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	switch {
	case !isPrefix:
		return g.Remove(ctx, keys...)
	case keys[0] == "":
		return g.Purge(ctx)
	}
	return g.RemovePrefix(ctx, keys[0])
}

func (p *privateGroup) purge() {
	_ = p.remove([]string{""}, true) // after a timeout, it continues in the background
}
