package handoff

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// hintPause is how long after a member has not taken a copy the copy is sent again. The pause
	// doubles with each failure, up to longestPause. That must be shorter than peers.WarmFor: a
	// member that makes its group late asks the previous owners for what it misses, but only for
	// that long.
	hintPause    = time.Second
	longestPause = peers.WarmFor / 2

	// maxHints bounds the hints of a group. If there are more, the group is looked through again
	// once they are done.
	maxHints = 1 << 14

	// replayTimeout bounds the time to send one batch.
	replayTimeout = 5 * time.Second

	// maxHidden is how many entries are tried at a time that must not be given to others now.
	maxHidden = 8
)

// hints are the keys of a group that members should hold and have not taken: hinted handoff. The
// member did not answer, was leaving, or had not made its group yet.
type hints struct {
	mu        sync.Mutex         // guards following
	byPeer    map[string]*missed // by the names of members
	count     int                // of keys in byPeer
	full      bool               // there were more than maxHints
	refills   map[string]bool    // by the names of members: see refill.go
	replaying bool               // some were taken, and are being sent
}

// missed are the keys of which a member has missed copies.
type missed struct {
	keys  map[string]struct{}
	due   time.Time     // when they are sent again
	pause time.Duration // from the last time to due
}

// addLocked notes that a member should get a copy of a key.
func (h *hints) addLocked(name, key string) *missed {
	m := h.byPeer[name]
	if m == nil {
		m = &missed{keys: make(map[string]struct{}), due: time.Now().Add(hintPause), pause: hintPause}
		h.byPeer[name] = m
	}
	if _, ok := m.keys[key]; ok {
		return m
	}
	if h.count >= maxHints {
		h.full = true
		return m
	}
	m.keys[key] = struct{}{}
	h.count++
	return m
}

// makeDue ends the pauses.
func (h *hints) makeDue() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, m := range h.byPeer {
		m.due = time.Now()
	}
}

// take begins a replay. It returns the hints that are due, and forgets them.
func (h *hints) take() map[string]*missed {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.replaying = h.count > 0
	due := make(map[string]*missed)
	for name, m := range h.byPeer {
		if !time.Now().Before(m.due) {
			due[name] = m
			delete(h.byPeer, name)
			h.count -= len(m.keys)
		}
	}
	return due
}

// putBack notes again what a member has still not taken. some says whether it has taken others.
func (h *hints) putBack(name string, left *missed, some bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	pause := hintPause
	if !some {
		pause = min(2*left.pause, longestPause)
	}
	for key := range left.keys {
		m := h.addLocked(name, key)
		m.pause, m.due = pause, time.Now().Add(pause)
	}
}

// has reports whether any member should get a copy of a key.
func (h *hints) has(key string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, m := range h.byPeer {
		if _, ok := m.keys[key]; ok {
			return true
		}
	}
	return false
}

func (h *hints) isFull() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.full
}

// isDone reports whether no member is known to lack an entry.
func (h *hints) isDone() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count+len(h.refills) == 0 && !h.full && !h.replaying
}

// endReplay reports whether there are hints or refills, and whether there were too many hints and
// all are done now. The second is reported once.
func (h *hints) endReplay() (some, again bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if again = h.full && h.count == 0; again {
		h.full = false
	}
	h.replaying = false
	return h.count+len(h.refills) > 0, again
}

// hint notes that a peer should get a copy of a key, and has not taken it. It returns false if
// there is no room for that.
func (m *Manager) hint(rb *Rebalancer, p *peers.Peer, key string) (noted bool) {
	rb.hints.mu.Lock()
	defer rb.hints.mu.Unlock()
	_, noted = rb.hints.addLocked(p.Name, key).keys[key]
	task.Signal(m.hinted)
	return noted
}

// Misplaced has an entry sent to the key's holders that this node keeps although it is none of
// them. The holders did not answer, or the member that sent the entry sees another ring. Rings that
// differ usually agree by the time that the entry is sent.
func (m *Manager) Misplaced(rb *Rebalancer, hash uint64, key string) {
	m.ExpectStray(rb.Store, hash)
	for _, p := range peers.WithoutSelf(rb.Store.Members.View().Holders(hash, rb.Store.Replicas)) {
		m.hint(rb, p, key)
	}
}

// replayHints sends members the copies that they have missed.
func (m *Manager) replayHints(ctx context.Context) {
	full, pace := false, m.servingRate()
	for _, rb := range m.all() {
		rb.Store.KeyState.BeginHandoff()
		var sent []held
		for name, missed := range rb.hints.take() {
			sent = append(sent, m.replayTo(ctx, pace, rb, name, missed)...)
		}
		for _, h := range sent {
			rb.demoteIfDelivered(h.key, h.entry.Version)
		}
		m.refill(ctx, rb, pace)
		rb.Store.KeyState.EndHandoff()
		m.logDeclined(rb)
		some, again := rb.hints.endReplay()
		if some {
			task.Signal(m.hinted)
		}
		full = full || again
	}
	if full {
		m.handOffChange(ctx, true)
	}
}

// replayTo sends a member the copies that it has missed, and returns those that it has now. It
// stops if the member does not take one, or if the ring changes.
func (m *Manager) replayTo(ctx context.Context, pace *rate.Limiter, rb *Rebalancer, name string, missed *missed) (sent []held) {
	v := rb.Store.Members.View()
	p := v.Find(name)
	if p == nil {
		return nil // the ring has changed, and so its new owners get what they need
	}
	for b := range inBatches(rb.hinted(ctx, v, p, missed)) {
		before := len(sent)
		if !rb.hasMovedFrom(v) {
			waitFor(ctx, pace, b.cost())
			sent = rb.replay(ctx, v, p, b, sent)
		}
		for _, h := range sent[before:] {
			delete(missed.keys, h.key)
		}
		hasTakenAll := len(sent)-before == len(b.offers)
		b.release()
		if !hasTakenAll {
			break
		}
	}
	rb.hints.putBack(name, missed, len(sent) > 0)
	return sent
}

// hinted returns the entries that a member has missed and may get now. It forgets the hints that
// are of no use.
func (rb *Rebalancer) hinted(ctx context.Context, v *peers.View, p *peers.Peer, missed *missed) iter.Seq[held] {
	return func(yield func(held) bool) {
		hidden := 0
		for key := range missed.keys {
			h, wanted := rb.wantedBy(v, p, key)
			switch {
			case rb.hasMovedFrom(v) || hidden == maxHidden:
				return
			case !wanted:
				delete(missed.keys, key)
			case !rb.Store.MayHandOff(ctx, key, h.entry.Version):
				hidden++
			case !yield(h):
				return
			}
		}
	}
}

// replay sends a batch to a member, and appends the entries that need no further attempt to sent.
func (rb *Rebalancer) replay(ctx context.Context, v *peers.View, p *peers.Peer, b *batch, sent []held) []held {
	ctx, cancel := context.WithTimeout(ctx, replayTimeout)
	defer cancel()
	for i := range b.offers {
		rb.noteRing(&b.offers[i], v)
	}
	b.routeTo(p)
	for s, result := range rb.sendRoutes(ctx, b.routes) {
		if rb.reviewDeclined(result) != postponed {
			sent = append(sent, s.held)
		}
	}
	return sent
}

// wantedBy returns what the store holds of a key, and whether a member should get it.
func (rb *Rebalancer) wantedBy(v *peers.View, p *peers.Peer, key string) (h held, wanted bool) {
	e, ok := rb.Store.Raw.Peek(key)
	h = held{key, e, time.Now()}
	if !ok || e.Kind != lru.Owned || e.Absent {
		return h, false
	}
	return h, slices.Contains(v.Holders(rb.Store.Space.Hash(key), rb.Store.Replicas), p)
}
