package groupcache

import (
	"context"

	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// Context is an alias of [context.Context], for programs written for early versions of groupcache.
type Context = context.Context

// ProtoGetter is the interface for fetching a value from a peer.
type ProtoGetter interface {
	// Get fetches the value of the group and key that in names, and stores it in out.
	Get(ctx context.Context, in *message.GetRequest, out *message.GetResponse) error
}

// PeerPicker locates the peer that owns a key.
type PeerPicker interface {
	// PickPeer returns the peer that owns a key, or false if this process owns it.
	PickPeer(key string) (peer ProtoGetter, ok bool)
}

// NoPeers is a [PeerPicker] that never picks a peer.
type NoPeers struct{}

// PickPeer implements [PeerPicker].
func (NoPeers) PickPeer(key string) (peer ProtoGetter, ok bool) { return nil, false }

// RegisterPeerPicker registers a function that returns the [PeerPicker]. It is called once per
// group. A program can register only one such function, whether here, with
// [RegisterPerGroupPeerPicker] or by creating an [HTTPPool]. A second registration panics.
func RegisterPeerPicker(fn func() PeerPicker) {
	RegisterPerGroupPeerPicker(func(string) PeerPicker { return fn() })
}

// RegisterPerGroupPeerPicker is like [RegisterPeerPicker], but passes the group's name to fn.
func RegisterPerGroupPeerPicker(fn func(groupName string) PeerPicker) {
	if !newPicker.CompareAndSwap(nil, &fn) {
		panic("groupcache: a PeerPicker or HTTPPool is already registered")
	}
}

// peerPicker returns the group's PeerPicker. Until one is registered, there are no peers.
func (g *Group) peerPicker() PeerPicker {
	register := newPicker.Load()
	if register == nil {
		return NoPeers{}
	}
	g.pickerOnce.Do(func() {
		if g.picker = (*register)(g.name); g.picker == nil {
			g.picker = NoPeers{}
		}
	})
	return g.picker
}
