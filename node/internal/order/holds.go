package order

import (
	"context"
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
func (g *Group) Hold(prefix string, id uint64) uint64 {
	g.holds.add(hold{prefix, id, time.Now().Add(MaxHold), make(chan struct{})})
	return g.cfg.Store.Clock.NowWrite()
}

// Release ends a hold. It does nothing if there is no such hold.
func (g *Group) Release(prefix string, id uint64) { g.holds.release(prefix, id) }

// IsHeld reports whether a removal of many keys has been announced that includes a key.
func (g *Group) IsHeld(key string) bool {
	h := &g.holds
	if !h.some.Load() {
		return false
	}
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.coveringLocked(key) >= 0
}

type hold struct {
	prefix   string
	id       uint64
	until    time.Time
	released chan struct{}
}

// holds are the holds of a group. The zero value has none.
type holds struct {
	// mu guards all. It is read-locked while a write is applied, so add waits for those writes.
	mu   sync.RWMutex
	all  []hold
	some atomic.Bool // all is not empty
}

func (h *holds) add(added hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.all = append(slices.DeleteFunc(h.all, func(old hold) bool { return !now.Before(old.until) }), added)
	h.some.Store(true)
}

func (h *holds) release(prefix string, id uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.IndexFunc(h.all, func(held hold) bool { return held.id == id && held.prefix == prefix }); i >= 0 {
		close(h.all[i].released)
		h.all = slices.Delete(h.all, i, i+1)
		h.some.Store(len(h.all) > 0)
	}
}

// enter waits until no hold covers a key. If it returns true, no hold begins until the caller calls
// leave. It returns false if ctx has ended during the wait.
func (h *holds) enter(ctx context.Context, key string) bool {
	for {
		h.mu.RLock()
		i := h.coveringLocked(key)
		if i < 0 {
			return true
		}
		held := h.all[i]
		h.mu.RUnlock()
		select {
		case <-held.released:
		case <-time.After(time.Until(held.until)):
		case <-ctx.Done():
			return false
		}
	}
}

// coveringLocked returns the index of a hold that covers a key, or -1.
func (h *holds) coveringLocked(key string) int {
	return slices.IndexFunc(h.all, func(held hold) bool { return strings.HasPrefix(key, held.prefix) && time.Now().Before(held.until) })
}

func (h *holds) leave() { h.mu.RUnlock() }
