package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// This file replaces the values that a reader has found outdated by their content, as package memo
// does by their stamps. That needs inner.Options.SelfValidating. In other groups, a Get with a
// version is for a value that cannot be decoded: see undecodable.go.

// outdatedKey is the context key of the versions that were passed to a group's WantNewer.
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
		all = append(all, n)
		d.versions = append(d.versions, versions[key])
	}
	d.askOwners(keystate.WithHint(ctx, reloadHint), all)
}

// outdatedVersion returns the message.Get.NewerThan for a Get of some keys. It is 0 unless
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

// evictOutdated evicts the values that a member's Get reports as outdated, and makes it an ordinary
// Get. It returns the version up to which it has evicted, or 0.
func (p *peerGet) evictOutdated(keys ...string) (version uint64) {
	if p.NewerThan == 0 || !p.group.options.SelfValidating || p.Hint == reloadHint {
		return 0
	}
	version = p.NewerThan
	p.NewerThan = 0
	for _, key := range keys {
		p.group.evictUpTo(key, version)
	}
	return version
}

// takeOutdated is evictOutdated for a request that may cause loads, and returns their context. They
// must not take the outdated version from a previous owner or a replica.
func (p *peerGet) takeOutdated(ctx context.Context, keys []string) context.Context {
	version := p.evictOutdated(keys...)
	if version == 0 {
		return ctx
	}
	versions := make(map[string]uint64, len(keys))
	for _, key := range keys {
		versions[key] = version
	}
	return context.WithValue(ctx, outdatedKey{p.group}, versions)
}

// evictUpTo evicts a key's entry unless it is newer than a version. Its borrowers stay in the
// directory.
func (g *Group) evictUpTo(key string, version uint64) {
	g.keyState.DropIf(g.space.Hash(key), key, func(held lru.Entry) bool { return held.Version <= version })
}

// A reader may use a value with outdated stamps if its load began after the reader's call. So the
// owner says when the load began, relative to the request's arrival. The request was sent before
// that, and the two clocks need only run at about the same rate.

// instant returns the present Instant, or 0 if the group's readers have no use for it.
func (g *Group) instant() keystate.Instant {
	if !g.options.SelfValidating {
		return 0
	}
	return g.keyState.Now()
}

// loadAge returns the message.GetReply.LoadAge for an answer.
func (p *peerGet) loadAge(arrived keystate.Instant, a *keystate.Answer) time.Duration {
	const rateShare = 16 // clocks differ by less than 1/rateShare in their rates
	switch {
	case arrived == 0 || a.Began <= 0:
		return 0
	case a.Began > arrived:
		return transport.MinLoadAge
	case p.group.node.standing.MayMissWrites(): // its clock may have stood still during a pause
		return 0
	}
	age := time.Duration(arrived - a.Began)
	return age + age/rateShare + time.Millisecond
}

// loadBegan returns the keystate.Answer.Began for the reply to a request.
func loadBegan(sent keystate.Instant, reply *message.GetReply) keystate.Instant {
	if sent == 0 || reply.LoadAge == 0 {
		return 0
	}
	return sent - keystate.Instant(reply.LoadAge-transport.MinLoadAge)
}
