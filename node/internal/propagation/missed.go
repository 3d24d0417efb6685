package propagation

import (
	"context"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// The writes that a member has missed reach it later, in the journals of package tenure. The
// methods in this file implement tenure.Store.
//
// If this member's clock is ahead, a value that it loaded before such a write has a higher version
// than the write. So a write that is new to this member drops a loaded value of any version.

// IsEmpty implements tenure.Store.
func (g *Group) IsEmpty() bool {
	return !g.Store.KeyState.Loads.HasAny(func(uint64) bool { return true }) && g.Store.Cache.Len() == 0
}

// Learn implements tenure.Store.
func (g *Group) Learn(ctx context.Context, writes []tenure.Write) {
	var oldestPrefix uint64
	lent := false
	for _, w := range writes {
		first := false
		switch {
		case !w.Prefix:
			first = g.Store.Learn(w.Key, w.Version)
		case w.Key != "":
			_, first, _ = g.Store.RemovePrefix(ctx, w.Key, w.Version)
			if first && (oldestPrefix == 0 || w.Version < oldestPrefix) {
				oldestPrefix = w.Version
			}
		case w.Version > g.Store.KeyState.LastPurge():
			_, first = g.Store.Purge(w.Version)
		}
		if first {
			g.Entries.MissedWrite.Note()
			lent = lent || w.Prefix || g.Near.IsLent(w.Key)
		}
	}
	if oldestPrefix > 0 && g.Entries.HasOrigin {
		g.dropAll(func(key string, version uint64) bool {
			return !hlc.IsWrite(version) && g.Store.KeyState.Prefixes.HasInvalidated(key, oldestPrefix-1)
		})
	}
	if lent {
		g.Near.RevokeAll()()
	}
}

// Drop implements tenure.Store. Unlike a purge, it records no minimum version, because other
// members may hold older values that are still current.
func (g *Group) Drop(kept, lost uint64, written func(key string) bool) {
	g.Entries.MissedWrite.Note()
	g.Dropped.Note()
	g.DetachFlights()
	g.dropAll(func(key string, version uint64) bool {
		return version >= kept && (version <= lost || !hlc.IsWrite(version)) && written(key)
	})
	g.Near.RevokeAll()()
}

// DropBetween implements tenure.Store.
func (g *Group) DropBetween(from, until uint64) {
	g.Dropped.Note()
	g.DetachFlights()
	if from < until {
		g.dropAll(func(_ string, version uint64) bool { return from <= version && version < until })
	}
	g.Near.RevokeAll()()
}

// DropStandIns implements tenure.Store.
func (g *Group) DropStandIns(owner tenure.ID) { g.Entries.DropStandIns(owner) }

// Yield implements tenure.GroupConfig.Yield: it drops the values loaded since the version parted.
// It also drops older strays, which were loaded in place of unresponsive members that were still on
// the ring. It keeps written values, and values from a snapshot that a cluster has saved.
func (g *Group) Yield(parted uint64) {
	if g.IsEmpty() {
		return
	}
	saved := g.Snapshot.SavedByCluster()
	g.DetachFlights()
	g.dropAll(func(key string, version uint64) bool {
		if hlc.IsWrite(version) || version <= saved {
			return false
		}
		return version >= parted || g.Entries.IsElsewhere(g.Store.Hash(key))
	})
	g.Near.RevokeAll()()
}

func (g *Group) dropAll(shouldDrop func(key string, version uint64) bool) {
	for key, version := range g.Store.Cache.Scan() {
		if shouldDrop(key, version) {
			g.Store.KeyState.DropIf(g.Store.Hash(key), key, func(held lru.Entry) bool { return shouldDrop(key, held.Version) })
		}
	}
}

// Refill implements tenure.Store.
func (g *Group) Refill(member string) { g.Handoff.Refill(g.GroupHandoff, member) }

// DetachFlights implements tenure.Store.
func (g *Group) DetachFlights() { g.Store.KeyState.InvalidateAll(0, func() {}) }
