package snapshot

import (
	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// SetOriginID sets the origin whose values the group saves and restores. The first call must come
// before Add.
func (k *Keeper) SetOriginID(id string) {
	var hash uint64
	if id != "" {
		hash = xxhash.Sum64String(id)
	}
	k.origin.Store(hash)
}

// isOfOtherOrigin reports whether the group had another origin when a section was saved.
func (r *restore) isOfOtherOrigin(k *Keeper) bool {
	was, is := r.section.Origin, k.origin.Load()
	return was != 0 && is != 0 && was != is
}

// mayBeOfOtherOrigin reports whether an entry may have been loaded by a member with another origin.
func (k *Keeper) mayBeOfOtherOrigin(e *lru.Entry) bool {
	return !hlc.IsWrite(e.Version) && k.Store.Members.View().HasMixedOrigins()
}
