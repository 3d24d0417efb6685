package propagation

import "github.com/p2pcache/p2pcache/node/internal/peers"

// These methods are for package inspect. They change nothing.

// WouldPropagate returns the names of the members to which Propagate would send a write of the keys
// with hash. has reports whether a member has the group, which Propagate would learn from the
// replies.
func (f *Fanout) WouldPropagate(hash uint64, has func(member string) bool) []string {
	if !f.MustPropagate(hash) {
		return nil
	}
	v := f.view()
	recipients := v.First(hash, f.audience(v).First(v, hash))
	var lacking []*peers.Peer
	for i := 0; i < len(recipients); i++ {
		if !recipients[i].IsSelf() && !has(recipients[i].Name) {
			lacking = append(lacking, recipients[i])
			recipients = v.First(hash, len(recipients)+1)
		}
	}
	recipients = append(recipients, f.othersOf(v, hash, lacking)...)
	for _, p := range f.failedHolders(v, hash) {
		recipients = append(recipients, p.Peer)
	}
	return namesOf(recipients)
}

// WouldPassOn returns the names of the members to which this one would forward a write of a key.
func (f *Fanout) WouldPassOn(key string) []string {
	_, held := f.Store.Cache.Peek(key)
	v := f.view()
	members, _ := f.audience(v).PassOn(v, f.Store.Hash(key), held, true)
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
