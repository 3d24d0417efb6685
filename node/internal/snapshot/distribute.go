package snapshot

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
)

// A full member has evicted entries that another holder still had. So the files have more values
// than fit with all their replicas, and the entries that members send each other cause evictions.
// Two rules keep these from losing a value:
//
//   - While entries are sent, all members evict those of other owners before their own.
//   - Each entry is sent from the file, and not from the store, which may have evicted it.
//
// So each value reaches the owner of its key, and stays there. Replicas get the room that is left.

// preferOwnedFor is for how long a member prefers its own keys after it has got a restored entry.
const preferOwnedFor = 6 * time.Second

func (k *Keeper) preferOwned() {
	if len(k.Store.Members.View().Others) > 0 {
		k.Zones.PreferOwned(preferOwnedFor)
	}
}

// isStray reports whether the entry at an offset is of a key that this member does not hold. The
// first pass over the file decides that, so that a change of the ring makes no pass skip an entry.
func (p *putter) isStray(key string, offset int64) bool {
	if p.hasReadAll {
		_, found := slices.BinarySearch(p.strays, offset)
		return found
	}
	store := p.keeper.Store
	if store.Members.View().Holds(store.Space.Hash(key)) {
		return false
	}
	p.strays = append(p.strays, offset)
	return true
}

// sendStrays passes the entries of other members through the store, one at a time.
func (p *putter) sendStrays() error {
	entries := p.section.Entries
	if p.hasReadAll {
		entries = int64(len(p.strays))
	}
	if entries == 0 {
		return nil
	}
	return p.distribute(entries, p.isStray, func(key string, saved *entry) bool { return p.put(key, saved, 1) })
}

// sendHeld sends the entries that putHeld has stored to their other holders. Those usually have
// them, but their files may be lost, or lack entries that they had evicted.
func (p *putter) sendHeld() error {
	if v := p.keeper.Store.Members.View(); len(v.Others) == 0 || (v.Replicas == 1 && v.HasSamePlacement(p.placed)) {
		return nil
	}
	isHeld := func(key string, offset int64) bool { return !p.isStray(key, offset) }
	return p.distribute(p.section.Entries-int64(len(p.strays)), isHeld, p.putAgain)
}

// distribute sends some entries of the file to their holders. It calls put before it sends one,
// and fails if that returns false.
func (p *putter) distribute(entries int64, pick func(key string, offset int64) bool, put func(string, *entry) bool) error {
	var err error
	keys := func(yield func(string) bool) {
		err = p.each(func(key string, e *entry, offset int64) bool {
			if !pick(key, offset) {
				return true
			}
			p.noteTime() // the last entry may have waited for long
			return put(key, e) && yield(key)
		})
	}
	source := handoff.Source{Keys: keys, Len: entries, Entries: p.section.Entries, Bytes: p.section.End - p.section.Begin}
	if !p.node.cfg.Handoff.Distribute(p.keeper.Context, p.keeper.Handoff, source) {
		return p.whyEnded()
	}
	return err
}

// putAgain stores a replica that was evicted since putHeld, because its owner may lack it.
func (p *putter) putAgain(key string, saved *entry) (goesOn bool) {
	k := p.keeper
	if k.Store.Has(key) || k.Store.Members.View().Owns(k.Store.Space.Hash(key)) || p.isSmaller() {
		return true
	}
	e, ok := p.revive(key, saved, new(leftOut))
	if !ok || !k.isWithinLimits(key, e.Value) {
		return true
	}
	_, goesOn = p.store(key, e)
	return goesOn
}
