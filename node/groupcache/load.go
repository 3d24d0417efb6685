package groupcache

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// call records the work that a Get has begun, and not just shared. It is in that work's context.
type call struct {
	loads       atomic.Int64
	hasFetched  atomic.Bool // the pool's node has asked another member
	hasRunAlone atomic.Bool // Group.alone has called loadAlone
}

type callKey struct{}

func (g *Group) callOf(ctx context.Context) *call {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c
	}
	return &g.forPeers
}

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
	g.callOf(ctx).loads.Add(1)
	g.Stats.LoadsDeduped.Add(1)
	var v ByteView
	if err := g.getter.Get(ctx, key, ByteViewSink(&v)); err != nil {
		g.Stats.LocalLoadErrs.Add(1)
		return node.Value{}, &getterError{err}
	}
	g.Stats.LocalLoads.Add(1)
	return g.value(v.b, g.keeps), nil
}

// loadAsMember is load for the pool's node, which does not keep what it loads after the key's owner
// has given no answer.
func (g *Group) loadAsMember(ctx context.Context, key string) (node.Value, error) {
	if c := g.callOf(ctx); c != &g.forPeers && c.hasFetched.Load() {
		return g.loadChecked(ctx, key)
	}
	return g.load(ctx, key)
}

// loadAlone is load for Group.alone. While the pool's node caches, Group.checked keeps the value.
func (g *Group) loadAlone(ctx context.Context, key string) (node.Value, error) {
	g.callOf(ctx).hasRunAlone.Store(true)
	if !g.keepsAlone() && !g.hasLeft() {
		v, ok := g.getChecked(ctx, key) // a load may have ended since the caller has looked
		var err error
		if !ok {
			v, err = g.loadChecked(ctx, key)
		}
		return g.value(v.Data, false), err
	}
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
