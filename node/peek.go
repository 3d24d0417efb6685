package node

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// A node peeks when it should hold a key and does not: it asks peers for what they hold of it,
// before it calls the Loader. Peers answer a peek from their store alone.

// holdersElsewhere returns the peers that may hold the keys with hash, for a peer that asks this
// node for one. If another node owns them, the rings differ, and that node is asked. This node
// never forwards a request, so it only peeks there. Otherwise they are the previous owners.
func (g *Group) holdersElsewhere(v *peers.View, hash uint64) []*peers.Peer {
	if owner := v.Owner(hash); owner != nil {
		return []*peers.Peer{owner}
	}
	return g.previousOwners(v, hash)
}

// previousOwners returns the peers that may hold the keys with hash from before the last changes of
// the ring. It returns none if their entries should have arrived here by now. It also returns none
// after many peeks in vain, unless the group has no origin.
func (g *Group) previousOwners(v *peers.View, hash uint64) []*peers.Peer {
	if !g.isWarming(v) || g.cfg.Load != nil && !g.peekBudget.worthwhile() {
		return nil
	}
	return v.PreviousOwners(hash)
}

// isWarming reports whether entries of the group may still be on their way to this node. That is so
// for some time after the ring has changed, the group was made, or this node has missed writes. It
// lasts longer if members with as much room as this one may have much to hand over.
func (g *Group) isWarming(v *peers.View) bool {
	until, learned := v.WarmUntil(), g.broadcast.Learned()
	if until.IsZero() && learned.IsZero() {
		return false
	}
	until = later(until, later(g.made, learned).Add(peers.WarmFor))
	return g.node.tenure.IsBehind() || time.Now().Before(until.Add(time.Duration(g.node.groups.given.Load())))
}

// peekAt asks peers, one after the other, for what they hold of a key.
func (g *Group) peekAt(ctx context.Context, hash uint64, key string, holders []*peers.Peer) (flight.Answer, bool) {
	ctx, cancel := context.WithTimeout(ctx, g.peekTimeout())
	defer cancel()
	for _, p := range holders {
		if a, ok := g.peek(ctx, hash, key, p); ok {
			g.peekBudget.note(true)
			return a, true
		}
	}
	if len(holders) > 0 {
		g.peekBudget.note(false)
	}
	return flight.Answer{}, false
}

// peek asks one peer for what it holds of a key. It returns false if that is nothing, or out of
// date.
func (g *Group) peek(ctx context.Context, hash uint64, key string, p *peers.Peer) (flight.Answer, bool) {
	// A member that has just come back does not know yet which of its values are old.
	if v := g.members.View(); !v.Static && v.IsOnRing(p) && g.node.tenure.IsLeftOut(tenure.ID(p.ID)) {
		return flight.Answer{}, false
	}
	resp, err := g.askHeld(ctx, key, p)
	if err != nil || resp.Code != transport.OK || !g.flights.Accepts(hash, key, resp.Version) || g.flights.Lagged(hash, key, resp.Version) {
		return flight.Answer{}, false
	}
	return answerOf(&resp), true
}

// peekWidely asks all peers at once that may hold a key of a group without an origin, and returns
// the newest value. Members that failed lately are asked too: if only gossip fails, the owner may
// be among them.
func (g *Group) peekWidely(ctx context.Context, hash uint64, key string) (newest flight.Answer, found bool) {
	v := g.members.View()
	members := peers.Without(append(v.Holders(hash, peers.MaxPreviousOwners+1), v.Leaving()...), []*peers.Peer{nil})
	present := len(members)
	for _, p := range v.RecentlyFailed() {
		members = append(members, p.Peer)
	}
	var mu sync.Mutex // guards the results
	task.Each(len(members), func(i int) {
		timeout := lonePeekTimeout
		if i >= present {
			timeout = peers.NotifyTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		a, ok := g.peek(ctx, hash, key, members[i])
		mu.Lock()
		defer mu.Unlock()
		if ok && (!found || replaces(&a, &newest)) {
			newest, found = a, true
		}
	})
	return newest, found
}

// askHeld asks a peer for what it holds of a key, and returns the reply as it is. Without an
// origin, even a peer that is slow to answer is asked: nobody else may have the key.
func (g *Group) askHeld(ctx context.Context, key string, p *peers.Peer) (transport.Response, error) {
	r := peers.HeldRequest(g.name, key, g.cfg.MaxValueBytes)
	if g.cfg.Load == nil {
		return p.AskAnyway(ctx, r)
	}
	return p.Ask(ctx, r)
}

const (
	// peekTimeout bounds the peeks of one load. They are only worth it if they are faster than the
	// origin.
	peekTimeout = 250 * time.Millisecond

	// lonePeekTimeout is the same for groups without an origin. It is so long that only a peer that
	// is paused or dead is passed over, and not a busy one.
	lonePeekTimeout = 3 * time.Second

	// heldPatience is how long a peek in such a group waits for a hidden entry. A member that takes
	// much longer to say what it holds counts as paused.
	heldPatience = 400 * time.Millisecond
)

// peekTimeout returns how long peers may take to say what they hold. Without an origin, a key would
// be taken for absent if a busy peer that holds it is not waited for.
func (g *Group) peekTimeout() time.Duration {
	if g.cfg.Load == nil {
		return lonePeekTimeout
	}
	return peekTimeout
}

const (
	// After maxPeekMisses loads in a row that peeked in vain, only one load in peekEvery still
	// peeks.
	maxPeekMisses = 64
	peekEvery     = 16
)

// peekBudget decides whether a load should peek. That is not worth it if most keys that are asked
// for were never held by anyone.
type peekBudget struct{ misses atomic.Int64 }

// worthwhile reports whether the next load should peek.
func (p *peekBudget) worthwhile() bool {
	return p.misses.Load() < maxPeekMisses || rand.N(peekEvery) == 0
}

// note counts a load that has peeked.
func (p *peekBudget) note(found bool) {
	switch {
	case !found:
		p.misses.Add(1)
	case p.misses.Load() != 0:
		p.misses.Store(0)
	}
}

// reset is called after each change of the ring.
func (p *peekBudget) reset() { p.misses.Store(0) }
