package handoff

import (
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Loose is a loaded entry that is not in the store. No write reaches it, so it must be of a group
// whose readers detect outdated values.
type Loose struct {
	Key    string
	Entry  lru.Entry
	Loaded time.Time // when Entry.TTL began
}

// HandOverLoose gives entries to the owners of their keys, and follows changes of the view. It
// passes those to keep that this member owns, which reports whether the view was still current. The
// rest is lost if ctx ends, the member lacks its quorum, or no member stays.
func (rb *Rebalancer) HandOverLoose(ctx context.Context, entries []Loose, keep func(*message.Handoff) bool) {
	var left []held
	for _, e := range entries {
		left = append(left, held{e.Key, e.Entry, e.Loaded})
	}
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		all, v := left, rb.Store.Members.View()
		left = nil
		for b := range inBatches(slices.Values(all), maxBatchBytes) {
			left = append(left, rb.giveToOwners(ctx, b, v, keep)...)
			b.release()
		}
		if len(left) == 0 || v.Ring.Len() == 0 || rb.Store.Authority.LacksQuorum() || !task.Sleep(ctx, pause) {
			return
		}
	}
}

// giveToOwners is one attempt of HandOverLoose, and returns the entries that need another one.
func (rb *Rebalancer) giveToOwners(ctx context.Context, b *batch, v *peers.View, keep func(*message.Handoff) bool) (left []held) {
	for i := range b.offers {
		o := &b.offers[i]
		o.isLoose, o.isCurrent = true, true
		if owner := v.Owner(rb.Store.Space.Hash(o.key)); !owner.IsSelf() {
			b.routes.add(owner, o)
		} else if m, result := rb.handoffOf(receiver{owner, v.Tag}, o); result == taken && !keep(&m) {
			left = append(left, o.held)
		}
	}
	if rb.Store.Authority.LacksQuorum() {
		return left
	}
	for s, result := range rb.sendRoutes(ctx, v.Tag, b.routes) {
		if result == postponed {
			left = append(left, s.held)
		}
	}
	return left
}
