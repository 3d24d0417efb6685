// Package legacy has the rules for members of earlier releases, and for static lists, which do not
// tell the releases of their members: see peers.Protocol.
//
// Such a cluster lends no copies. It broadcasts: each write goes to all members, also to those that
// failed lately. A joiner stores nothing until all know it, and the others pass writes on to it.
package legacy

import (
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Group is a cache group among such members. It is the broadcast.Audience of all members.
type Group struct{ *broadcast.Group }

// HasOthers is true, because no member is left out.
func (Group) HasOthers(*peers.View, uint64) bool { return true }

// First includes all members that a fetch asks, so that they hear of a write before the others.
func (g Group) First(v *peers.View, _ uint64) int {
	return max(v.MostReplicas(g.Cache.Replicas), broadcast.AskedHolders)
}

// Others returns all members.
func (Group) Others(v *peers.View, _ uint64) []*peers.Peer { return v.Everyone() }

// Lasting returns the holders. Copies have no lease, and so a short life.
func (g Group) Lasting(v *peers.View, hash uint64) []*peers.Peer {
	return v.Holders(hash, g.Cache.Replicas)
}

// Late returns all new members. One may have fetched the key from a member that did not have the
// write yet. It must not get the value: a later write may have ended before it joined.
func (g Group) Late(v *peers.View) []*peers.Peer { return g.JoinedSince(v) }

// PassOn returns the members that were met lately. Holders get the value too. Otherwise they would
// have none until the owner sends it, or for ever if the owner does not know them yet.
func (g Group) PassOn(v *peers.View, hash uint64, held, first bool) (members, withValue []*peers.Peer) {
	switch {
	case v.Lends(): // the last old member has just gone
		return g.Group.PassOn(v, hash, held, first)
	case !first:
		return nil, nil
	}
	return v.RecentJoiners(), v.Holders(hash, g.Cache.Replicas)
}
