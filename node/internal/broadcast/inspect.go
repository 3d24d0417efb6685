package broadcast

import "github.com/p2pcache/p2pcache/node/internal/peers"

// These methods are for package inspect. They change nothing.

// WouldTell returns the names of the members that Tell would send a write of the keys with hash.
// has reports whether a member has the group: Tell would find that out.
func (g *Group) WouldTell(hash uint64, has func(member string) bool) []string {
	if !g.MustPropagate(hash) {
		return nil
	}
	v := g.view()
	told := v.First(hash, g.audience(v).First(v, hash))
	var lacking []*peers.Peer
	for i := 0; i < len(told); i++ {
		if !told[i].IsSelf() && !has(told[i].Name) {
			lacking = append(lacking, told[i])
			told = v.First(hash, len(told)+1)
		}
	}
	told = append(told, g.othersOf(v, hash, lacking)...)
	for _, p := range g.failedToTell(v, hash) {
		told = append(told, p.Peer)
	}
	return namesOf(told)
}

// WouldPassOn returns the names of the members to which this one would pass on a write of a key.
func (g *Group) WouldPassOn(key string) []string {
	_, held := g.Store.Cache.Peek(key)
	v := g.view()
	members, _ := g.audience(v).PassOn(v, g.Store.Hash(key), held, true)
	return namesOf(members)
}

func namesOf(members []*peers.Peer) (names []string) {
	for _, p := range members {
		if !p.IsSelf() {
			names = append(names, p.Name)
		}
	}
	return names
}
