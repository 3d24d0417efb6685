package broadcast

import (
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// These methods are for package inspect. They change nothing.

// WouldTell returns the names of the members that Tell would send a write of the keys with hash.
func (g *Group) WouldTell(hash uint64) []string {
	if !g.MustTell(hash) {
		return nil
	}
	v := g.view()
	told := append(v.First(hash, g.firstToTell(v, hash)), g.others(v, hash)...)
	for _, p := range g.failedToTell(v, hash) {
		told = append(told, p.Peer)
	}
	return namesOf(told)
}

// WouldPassOn returns the names of the members to which this one would pass on a write of a key.
func (g *Group) WouldPassOn(key string) []string {
	_, held := g.Store.Cache.Peek(key)
	return namesOf(g.passOnTo(g.view(), &transport.Request{Op: transport.Remove, Key: key}, held))
}

func namesOf(members []*peers.Peer) (names []string) {
	for _, p := range members {
		if p != nil {
			names = append(names, p.Name)
		}
	}
	return names
}
