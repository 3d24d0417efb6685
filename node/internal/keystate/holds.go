package keystate

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A purge, or an invalidation by prefix, removes all that is older than its version. So each owner
// must have applied all writes with a lower version before it, and none with a higher one.
// Otherwise an increment could carry an old value past the invalidation, or a new value could be
// removed.
//
// So the initiating member first asks all members to hold back the writes of these keys. Each
// replies with its current version. The invalidation gets a higher one, and releases the holds.

// MaxHold is how long a hold lasts if its initiator dies. An unresponsive member delays the
// initiator for about two seconds.
const MaxHold = 5 * time.Second

type hold struct {
	by     string
	prefix string
	id     uint64
	until  time.Time
}

// Holds has the holds of a Table. Its methods may be called concurrently.
type Holds struct {
	table *Table

	mu  sync.Mutex             // held while all is replaced
	all atomic.Pointer[[]hold] // never changed
}

// Add holds back the writes of all keys with a prefix, until Release is called with the same
// prefix and id. It returns a version above those of all earlier writes. member is the one that has
// asked for the hold, or "" for this one. The writes get it as Write.HeldBy.
func (h *Holds) Add(member, prefix string, id uint64) uint64 {
	h.change(func(all []hold) []hold {
		return append(all, hold{member, prefix, id, time.Now().Add(MaxHold)})
	})
	h.table.cfg.Recheck.Announce()
	h.table.eachShard(func(*shard) {}) // a write that has not seen the hold still has its shard's lock
	return h.table.cfg.Clock.NowWrite()
}

// Release ends a hold. It does nothing if there is no such hold.
func (h *Holds) Release(prefix string, id uint64) {
	h.table.cfg.Recheck.Reveal()
	h.change(func(all []hold) []hold {
		if i := slices.IndexFunc(all, func(o hold) bool { return o.id == id && o.prefix == prefix }); i >= 0 {
			return slices.Delete(all, i, i+1)
		}
		return all
	})
	for s := range h.table.usedShards {
		s.resumeDue(ForHold)
	}
}

// Covers reports whether an invalidation of many keys has been announced that includes a key.
func (h *Holds) Covers(key string) bool { return h.covering(key) != nil }

// change replaces the holds by the result of edit, which gets a copy of the unexpired ones.
func (h *Holds) change(edit func([]hold) []hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var current []hold
	now := time.Now()
	if all := h.all.Load(); all != nil {
		current = slices.DeleteFunc(slices.Clone(*all), func(old hold) bool { return !now.Before(old.until) })
	}
	h.all.Store(new(edit(current)))
}

// covering returns a hold that covers a key, or nil.
func (h *Holds) covering(key string) *hold {
	if all := h.all.Load(); all != nil {
		for i, one := range *all {
			if strings.HasPrefix(key, one.prefix) && time.Now().Before(one.until) {
				return &(*all)[i]
			}
		}
	}
	return nil
}
