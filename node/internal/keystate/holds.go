package keystate

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A purge, or a removal by prefix, removes all that is older than its version. So each owner must
// have made all writes with a lower version before it, and none with a higher one. Otherwise an
// increment could carry an old value past the removal, or a new value could be removed.
//
// So the remover first has all members hold back the writes of its keys. Each replies with its
// version of the moment. The removal gets a higher one, and ends the holds.

// MaxHold is how long a hold lasts if its remover dies. A silent member delays a remover for about
// two seconds.
const MaxHold = 5 * time.Second

// Hold holds back the writes of all keys that begin with a prefix, until Release is called with the
// same arguments. It returns a version above those of all writes before.
func (t *Table) Hold(prefix string, id uint64) uint64 { return t.HoldFor("", prefix, id) }

// HoldFor is Hold for another member, whose name the writes get as Write.HeldBy.
func (t *Table) HoldFor(member, prefix string, id uint64) uint64 {
	t.holds.change(func(all []hold) []hold { return append(all, hold{member, prefix, id, time.Now().Add(MaxHold)}) })
	t.cfg.Recheck.Announce()
	t.eachShard(func(*shard) {}) // a write that has not seen the hold still has its shard's lock
	return t.cfg.Clock.NowWrite()
}

// Release ends a hold. It does nothing if there is no such hold.
func (t *Table) Release(prefix string, id uint64) {
	t.cfg.Recheck.Reveal()
	t.holds.change(func(all []hold) []hold {
		if i := slices.IndexFunc(all, func(h hold) bool { return h.id == id && h.prefix == prefix }); i >= 0 {
			return slices.Delete(all, i, i+1)
		}
		return all
	})
	for s := range t.usedShards {
		s.resumeDue(ForHold)
	}
}

// IsHeld reports whether a removal of many keys has been announced that includes a key.
func (t *Table) IsHeld(key string) bool { return t.holds.covering(key) != nil }

type hold struct {
	by     string
	prefix string
	id     uint64
	until  time.Time
}

// holds are the holds of a group. The zero value has none.
type holds struct {
	mu  sync.Mutex             // held while all is replaced
	all atomic.Pointer[[]hold] // never changed
}

// change replaces the holds by what edit makes of a copy of those that have not ended.
func (h *holds) change(edit func([]hold) []hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var current []hold
	if all, now := h.all.Load(), time.Now(); all != nil {
		current = slices.DeleteFunc(slices.Clone(*all), func(old hold) bool { return !now.Before(old.until) })
	}
	h.all.Store(new(edit(current)))
}

// covering returns a hold that covers a key, or nil.
func (h *holds) covering(key string) *hold {
	if all := h.all.Load(); all != nil {
		for i, one := range *all {
			if strings.HasPrefix(key, one.prefix) && time.Now().Before(one.until) {
				return &(*all)[i]
			}
		}
	}
	return nil
}
