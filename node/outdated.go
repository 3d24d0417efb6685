package node

import (
	"context"
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/transport"
)

// This file replaces the values that a reader has found outdated by their content, as package memo
// does by their stamps. That needs inner.Options.SelfValidating. In other groups, a Get with a
// version is for a value that cannot be decoded: see undecodable.go.

// outdatedKey is the context key of the versions that WantNewer has got for a group.
type outdatedKey struct{ group *Group }

func (i innerGroup) WantNewer(ctx context.Context, versions map[string]uint64) context.Context {
	for key, version := range versions {
		i.group.evictUpTo(key, version)
	}
	return context.WithValue(ctx, outdatedKey(i), versions)
}

// reloadHint marks a Get with a version whose owner keeps the old value during the load, as owners
// of release 4 always do.
const reloadHint = 255

func (i innerGroup) Reload(ctx context.Context, versions map[string]uint64) {
	d := decoding{group: i.group, keys: slices.Sorted(maps.Keys(versions))}
	var all []int
	for n, key := range d.keys {
		all, d.versions = append(all, n), append(d.versions, versions[key])
	}
	d.askOwners(keystate.WithHint(ctx, reloadHint), all)
}

// outdatedVersion returns the transport.Request.Version for a Get of some keys. It is 0 unless
// WantNewer was called for them. An owner of release 4 takes it for the version of a value that
// cannot be decoded, and loads the key again at most once a second.
func (g *Group) outdatedVersion(ctx context.Context, keys ...string) (highest uint64) {
	if !g.options.SelfValidating {
		return 0
	}
	versions, _ := ctx.Value(outdatedKey{g}).(map[string]uint64)
	for _, key := range keys {
		highest = max(highest, versions[key])
	}
	return highest
}

// evictOutdated evicts what a member's Get calls outdated, and makes it an ordinary Get.
func (g *Group) evictOutdated(r *transport.Request) {
	if r.Version == 0 || !g.options.SelfValidating || !r.Peer || r.CachedOnly || r.Hint == reloadHint {
		return
	}
	switch r.Op {
	case transport.Get:
		g.evictUpTo(r.Key, r.Version)
	case transport.GetMany:
		for _, key := range r.Keys {
			g.evictUpTo(key, r.Version)
		}
	default:
		return
	}
	r.Version = 0
}

// evictUpTo evicts a key's entry unless it is newer than a version. Its borrowers stay in the
// directory.
func (g *Group) evictUpTo(key string, version uint64) {
	g.keyState.DropIf(g.space.Hash(key), key, func(held lru.Entry) bool { return held.Version <= version })
}
