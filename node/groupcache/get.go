package groupcache

import (
	"cmp"
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/nocopy"
	"github.com/p2pcache/p2pcache/node"
)

// Get stores the value of a key in dest. It takes the value from local memory, from the peer that
// owns the key, or from the [Getter]. It returns the Getter's error unwrapped, an error from dest,
// or ctx's error if ctx is done first.
func (g *Group) Get(ctx context.Context, key string, dest Sink) error {
	g.Stats.Gets.Add(1)
	if dest == nil {
		return errors.New("groupcache: Sink must not be nil")
	}
	v, err := g.get(cmp.Or(ctx, context.Background()), key)
	if err != nil {
		return unwrap(err)
	}
	return dest.setView(ByteView{v.Data})
}

// get returns a value from memory, from the peer that owns the key, or from the Getter.
func (g *Group) get(ctx context.Context, key string) (node.Value, error) {
	if v, ok := g.lookup(ctx, key, g.pooled()); ok {
		return v, nil
	}
	if g.hasLeft() {
		g.Stats.Loads.Add(1)
		return g.getAfterLeave(context.WithValue(ctx, callKey{}, &call{}), key)
	}
	nodeServes := g.awaitNode(ctx)
	if v, ok := g.lookup(ctx, key, g.alone.made.Load(), g.fetched.made.Load()); ok {
		return v, nil
	}
	if v, ok := g.getChecked(ctx, key); ok {
		g.Stats.CacheHits.Add(1)
		return v, nil
	}
	g.Stats.Loads.Add(1)
	c := &call{}
	ctx = context.WithValue(ctx, callKey{}, c)
	if peer, ok := g.pickPeer(ctx, key, nodeServes); ok {
		v, err := g.fetched.get(context.WithValue(ctx, peerKey{}, peer), key, g.fetchedConfig)
		if err == nil || ctx.Err() != nil {
			return v, err
		}
	}
	switch p := g.pool.Load(); {
	case !nodeServes:
		return g.alone.get(ctx, key, g.aloneConfig)
	case p.usesNode():
		return g.getFromPool(ctx, c, key)
	case !p.owns(g.name, key): // the node would ask the peer that has just failed
		return g.getInPlaceOfOwner(ctx, c, key)
	}
	return getShared(ctx, g.member, key)
}

// pickPeer returns the peer to ask for a key other than through the pool's node, if there is one.
func (g *Group) pickPeer(ctx context.Context, key string, nodeServes bool) (ProtoGetter, bool) {
	picker := g.peerPicker()
	switch p, ok := picker.(*HTTPPool); {
	case !ok:
		return picker.PickPeer(key)
	case p.usesNode():
		return p.pickBesideNode(ctx, g.name, key, nodeServes)
	default:
		return p.pickPeer(g.name, key)
	}
}

// usesNode reports whether the pool's node asks the peers that are members.
func (p *HTTPPool) usesNode() bool { return p.nodeAsks.Load() && p.Context == nil }

// getShared gets a value without copying it. Only a Sink that hands out a slice needs a copy.
func getShared(ctx context.Context, store *node.Group, key string) (node.Value, error) {
	s, err := store.GetString(ctx, key)
	return node.Value{Data: nocopy.Bytes(s)}, err
}

// lookup returns what one of some stores holds, and counts the hit. A store may be nil.
func (g *Group) lookup(ctx context.Context, key string, stores ...*node.Group) (node.Value, bool) {
	for _, store := range stores {
		if store == nil {
			continue
		}
		held, ok := hook.Of(store).Held(key)
		if !ok {
			continue
		}
		v, err := getShared(ctx, store, key)
		if err != nil {
			continue
		}
		if node.Source(held.From) == node.SourceHot || store == g.fetched.made.Load() {
			g.hotHits.Add(1)
		}
		g.Stats.CacheHits.Add(1)
		return v, true
	}
	return node.Value{}, false
}

// getFromPool has the pool's node get a value. If a peer has an error for the key, the Getter is
// asked here: it may do better, and callers know its errors.
func (g *Group) getFromPool(ctx context.Context, c *call, key string) (node.Value, error) {
	v, err := getShared(ctx, g.member, key)
	if ctx.Err() != nil {
		return v, err
	}
	_, failedHere := errors.AsType[*getterError](err)
	loadedHere := failedHere || c.loads.Load() > 0
	switch {
	case !c.hasFetched.Load():
	case loadedHere, err != nil:
		g.Stats.PeerErrors.Add(1)
	default:
		g.Stats.PeerLoads.Add(1)
		g.Stats.LoadsDeduped.Add(1)
	}
	if err != nil && !loadedHere {
		return g.getInPlaceOfOwner(ctx, c, key)
	}
	return v, err
}

// getInPlaceOfOwner has the Getter load a key that another member has failed to deliver.
func (g *Group) getInPlaceOfOwner(ctx context.Context, c *call, key string) (node.Value, error) {
	v, err := g.alone.get(ctx, key, g.aloneConfig)
	if c.hasRunAlone.Load() || ctx.Err() != nil {
		return v, err
	}
	// The shared load may be older than a write that only the owner has seen. The next one begins
	// after this call, and normally finds the value in Group.checked.
	return g.alone.get(ctx, key, g.aloneConfig)
}
