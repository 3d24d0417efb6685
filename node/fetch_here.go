package node

import (
	"context"
	"errors"
	"strconv"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// This file has the loads of keys that a peer owns. They are the last resort of a fetch.

// inPlace returns the plan for loading a key here, after its first silent holders have not
// answered. If this node is the next holder, it keeps the key as its own. Otherwise it loads the
// key only for its own callers, and keeps the value briefly. It also does that if most peers do not
// answer, because then it is probably the one that is partitioned. Neither applies if this node has
// become the owner since the fetch took its view v.
func (g *Group) inPlace(v *peers.View, hash uint64, silent int) load.Plan {
	p, holders := g.asOwner(v, hash), g.holdersToAsk(v, hash)
	isStandIn := silent >= len(holders) || (silent > 0 && g.node.peers.IsIsolated())
	if isStandIn && !g.members.View().Owns(hash) {
		p.Kind = lru.Hot
	}
	p.Holders = peers.Without(p.Holders, holders[:min(silent, len(holders))])
	return p
}

// loadHere ends a fetch with the key's load flight, because no holder has answered.
func (g *Group) loadHere(ctx context.Context, f *keystate.Fetch, p load.Plan) {
	ctx, cancel := context.WithDeadline(ctx, f.Deadline)
	defer cancel()
	a, err := g.loader.One(ctx, f.Since, f.Hash, f.Key, p)
	f.Answer, f.Err = a, g.errorHere(ctx, err)
}

// loadOnce loads the key for this fetch alone. This node does not hear of the key's writes. So it
// stores nothing, and the flight has a name that no later fetch joins.
func (f *fetch) loadOnce(ctx context.Context) (keystate.Answer, error) {
	g, key := f.group, f.Key
	ctx, cancel := context.WithDeadline(ctx, f.Deadline)
	defer cancel()
	name := key + "@" + strconv.FormatUint(g.node.clock.Now(), 10)
	a, err := g.keyState.Loads.Do(ctx, f.Hash, name, func(ctx context.Context) keystate.Outcome {
		a, err := g.loader.Origin.Load(ctx, key, nil)
		if err != nil {
			return keystate.Outcome{Answer: a, Err: err}
		}
		return keystate.Outcome{Answer: g.expiry.Outcome(a, lru.Owned).Answer}
	})
	return a, g.errorHere(ctx, err)
}

// errorHere returns the error of a load within a fetch. It wraps the error of ctx, so that the
// fetch's other waiters do not mistake it for the end of their own context.
func (g *Group) errorHere(ctx context.Context, err error) error {
	if _, ofOrigin := errors.AsType[*OriginError](err); ctx.Err() != nil && errors.Is(err, ctx.Err()) && !ofOrigin {
		return g.loadError(err)
	}
	return err
}
