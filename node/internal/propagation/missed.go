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
//
// An invalidation by prefix that arrives directly spares such values, and relies on its sender to
// repeat it with a higher version. That fails if the reply is lost, or if the sender does not wait
// for it. So its journal also drops the values that were loaded before it first arrived.

// IsEmpty implements tenure.Store.
func (f *Fanout) IsEmpty() bool {
	return !f.Store.KeyState.Loads.HasAny(func(uint64) bool { return true }) && f.Store.Cache.Len() == 0
}

// MinVersion implements tenure.Store.
func (f *Fanout) MinVersion(key string) uint64 {
	return f.Store.KeyState.MinVersion(f.Store.Hash(key), key)
}

// Learn implements tenure.Store.
func (f *Fanout) Learn(ctx context.Context, writes []tenure.Write) {
	var oldestPrefix uint64
	lent := false
	for _, w := range writes {
		first := false
		switch {
		case !w.Prefix:
			first = f.Store.Learn(w.Key, w.Version)
		case w.Key != "":
			_, first, _ = f.Store.RemovePrefix(ctx, w.Key, w.Version)
			if f.Store.KeyState.Prefixes.NoteReplay(w.Key) && (oldestPrefix == 0 || w.Version < oldestPrefix) {
				oldestPrefix = w.Version
			}
		case w.Version > f.Store.KeyState.LastPurge():
			_, first = f.Store.Purge(w.Version)
		}
		if first {
			f.Entries.MissedWrite.Note()
			lent = lent || w.Prefix || f.Near.IsLent(w.Key)
		}
	}
	if oldestPrefix > 0 && f.Entries.HasOrigin {
		dropped := f.dropAll(func(key string, version uint64) bool {
			return !hlc.IsWrite(version) && f.Store.KeyState.Prefixes.ArrivedAfter(key, version, oldestPrefix)
		})
		lent = lent || dropped
	}
	if lent {
		f.Near.RevokeAll()()
	}
}

// Drop implements tenure.Store. Unlike a purge, it records no minimum version, because other
// members may hold older values that are still current.
func (f *Fanout) Drop(kept, lost uint64, written func(key string) bool) {
	f.Entries.MissedWrite.Note()
	f.Dropped.Note()
	f.DetachFlights()
	f.dropAll(func(key string, version uint64) bool {
		return version >= kept && (version <= lost || !hlc.IsWrite(version)) && written(key)
	})
	f.Near.RevokeAll()()
}

// DropBetween implements tenure.Store.
func (f *Fanout) DropBetween(from, until uint64) {
	f.Dropped.Note()
	f.DetachFlights()
	if from < until {
		f.dropAll(func(_ string, version uint64) bool { return from <= version && version < until })
	}
	f.Near.RevokeAll()()
}

// DropStandIns implements tenure.Store.
func (f *Fanout) DropStandIns(owner tenure.ID) { f.Entries.DropStandIns(owner) }

// Yield implements tenure.ClaimConfig.Yield: it drops the values loaded since the version parted.
// It also drops older strays, which were loaded in place of unresponsive members that were still on
// the ring. It keeps written values, and values from a snapshot that a cluster has saved.
func (f *Fanout) Yield(parted uint64) {
	if f.IsEmpty() {
		return
	}
	saved := f.Snapshot.SavedByCluster()
	f.DetachFlights()
	f.dropAll(func(key string, version uint64) bool {
		if hlc.IsWrite(version) || version <= saved {
			return false
		}
		return version >= parted || f.Entries.IsElsewhere(f.Store.Hash(key))
	})
	f.Near.RevokeAll()()
}

func (f *Fanout) dropAll(shouldDrop func(key string, version uint64) bool) (foundAny bool) {
	for key, version := range f.Store.Cache.Scan() {
		if shouldDrop(key, version) {
			foundAny = true
			f.Store.KeyState.DropIf(f.Store.Hash(key), key, func(held lru.Entry) bool { return shouldDrop(key, held.Version) })
		}
	}
	return foundAny
}

// Refill implements tenure.Store.
func (f *Fanout) Refill(member string) { f.Handoff.Refill(f.Rebalancer, member) }

// DetachFlights implements tenure.Store.
func (f *Fanout) DetachFlights() { f.Store.KeyState.InvalidateAll(0, func() {}) }
