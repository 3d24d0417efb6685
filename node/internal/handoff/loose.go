package handoff

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Loose is a loaded entry that is not in the store. No write reaches it, so it must be of a group
// whose readers detect outdated values.
type Loose struct {
	Key    string
	Entry  lru.Entry
	Loaded time.Time // when Entry.TTL began
}

// HandOverLoose sends entries to the owners of their keys. It passes those to keep that this member
// owns. The others are lost if sends is false, or their owners cannot take them now.
func (rb *Rebalancer) HandOverLoose(ctx context.Context, entries []Loose, sends bool, keep func(*message.Handoff)) {
	keepHere := func(v *peers.View, h *held) {
		if life, lives := rb.lifeOf(h); lives {
			entry := message.Entry{Data: h.entry.Value, Version: h.entry.Version, Sent: rb.Store.Expiry.Send(life)}
			keep(&message.Handoff{View: v.Tag, Key: h.key, Entry: entry})
		}
	}
	all := func(yield func(held) bool) {
		for _, e := range entries {
			if !yield(held{e.Key, e.Entry, e.Loaded}) {
				return
			}
		}
	}
	for b := range inBatches(all) {
		v, now := rb.Store.Members.View(), time.Now()
		for i := range b.offers {
			o := &b.offers[i]
			o.isCurrent = true
			o.checked = now
			if owner := v.Owner(rb.Store.Space.Hash(o.key)); owner.IsSelf() {
				keepHere(v, &o.held)
			} else if sends {
				b.routes.add(owner, o)
			}
		}
		rb.sendRoutes(ctx, v.Tag, b.routes)
		b.release()
	}
}
