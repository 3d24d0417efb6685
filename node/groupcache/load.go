package groupcache

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// call counts the loads on behalf of a Get. It is in their context.
type call struct{ loads atomic.Int64 }

type callKey struct{}

// getterError takes a Getter's error through a node, which would replace some errors.
type getterError struct{ err error }

func (e *getterError) Error() string { return e.err.Error() }

// unwrap returns the Getter's error in an error of a node. If there is none, it returns err.
func unwrap(err error) error {
	if failed, ok := errors.AsType[*getterError](err); ok {
		return failed.err
	}
	return err
}

// load has the Getter load a key.
func (g *Group) load(ctx context.Context, key string) (node.Value, error) {
	c, ok := ctx.Value(callKey{}).(*call)
	if !ok {
		c = &g.forPeers
	}
	c.loads.Add(1)
	g.Stats.LoadsDeduped.Add(1)
	var v ByteView
	if err := g.getter.Get(ctx, key, ByteViewSink(&v)); err != nil {
		g.Stats.LocalLoadErrs.Add(1)
		return node.Value{}, &getterError{err}
	}
	g.Stats.LocalLoads.Add(1)
	return g.value(v.b, g.keeps), nil
}

// loadAlone is load for a group without peers. While the pool's node caches, it keeps nothing.
func (g *Group) loadAlone(ctx context.Context, key string) (node.Value, error) {
	v, err := g.load(ctx, key)
	if !g.keepsAlone() {
		v.TTL = notKept
	}
	return v, err
}

// notKept is the TTL of a value that is not kept.
const notKept = -1

func (g *Group) value(data []byte, keep bool) node.Value {
	if !keep {
		return node.Value{Data: data, TTL: notKept}
	}
	return node.Value{Data: data}
}

// peerKey is the key of the ProtoGetter that fetch asks.
type peerKey struct{}

// hotOdds is how many values are fetched for each one that is kept.
const hotOdds = 10

// errEvicted means that lookup has found a value that was evicted before it was read.
var errEvicted = errors.New("the cached value was evicted before it could be read")

// fetch gets a value from a peer that a PeerPicker has named.
func (g *Group) fetch(ctx context.Context, key string) (node.Value, error) {
	peer, ok := ctx.Value(peerKey{}).(ProtoGetter)
	if !ok {
		return node.Value{}, errEvicted
	}
	out := &message.GetResponse{}
	if err := peer.Get(ctx, &message.GetRequest{Group: &g.name, Key: &key}, out); err != nil {
		g.Stats.PeerErrors.Add(1)
		return node.Value{}, err
	}
	g.Stats.PeerLoads.Add(1)
	g.Stats.LoadsDeduped.Add(1)
	return g.value(out.Value, g.keeps && rand.N(hotOdds) == 0), nil
}
