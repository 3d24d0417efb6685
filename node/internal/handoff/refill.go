package handoff

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// A hand-over gives a member only the keys that are new to it. But a holder may lack entries
// although the ring is the same: it has missed a write, has closed its group, or has restarted on a
// static list. If the key is known, the holder gets a hint. Otherwise it gets a refill: all entries
// that it should hold. If it still lacks the group, its first reply changes the group's ring.

// Missed notes that a holder of a key has not taken its new value.
func (m *Manager) Missed(rb *Rebalancer, p *peers.Peer, key string) {
	if !m.hint(rb, p, key) {
		m.Refill(rb, p.Name)
	}
}

// Refill has a member sent all entries of a group that both it and this node hold.
func (m *Manager) Refill(rb *Rebalancer, member string) {
	if rb.Store.Members.View().MostReplicas(rb.Store.Replicas) > 1 {
		rb.hints.addRefills(map[string]bool{member: true})
		task.Signal(m.hinted)
	}
}

// refill sends the refills that are due. If the ring changes meanwhile, they are due again.
func (m *Manager) refill(ctx context.Context, rb *Rebalancer, pace *rate.Limiter) {
	members := rb.hints.takeRefills()
	if len(members) == 0 {
		return
	}
	m.progress.begin([]*Rebalancer{rb}, false)
	defer m.progress.end()
	v := rb.Store.Members.View()
	t := &transfer{
		manager: m, rebalancer: rb, change: peers.RingDiff{From: v, To: v}, refills: members,
		current: func() bool { return ctx.Err() == nil && !rb.hasMovedFrom(v) }, rate: pace, workers: servingWorkers,
	}
	t.run(ctx)
	t.runStale(ctx)
	if t.stopped {
		rb.hints.addRefills(members)
	}
}

// refilled returns the members of a refill that hold the keys with hash. If this node does not hold
// them, it returns all holders, because the entry is demoted once it was sent.
func (t *transfer) refilled(hash uint64) []*peers.Peer {
	holders := t.change.To.Holders(hash, t.rebalancer.Store.Replicas)
	all := !slices.Contains(holders, peers.Self)
	return slices.DeleteFunc(holders, func(p *peers.Peer) bool { return p.IsSelf() || (!all && !t.refills[p.Name]) })
}

func (h *hints) addRefills(members map[string]bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.refills == nil {
		h.refills = make(map[string]bool)
	}
	maps.Copy(h.refills, members)
}

// takeRefills returns the members that need a refill, and forgets them. It returns none while there
// are hints, because their member may not answer yet.
func (h *hints) takeRefills() (members map[string]bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.count == 0 {
		members, h.refills = h.refills, nil
		h.replaying = h.replaying || len(members) > 0
	}
	return members
}

// IsComplete reports whether this node has sent all that other members should get of the group.
func (rb *Rebalancer) IsComplete() bool {
	// A hand-over and a sweep add their hints before they end, so these are looked at last.
	return !rb.hasMovedFrom(rb.completed.Load()) && rb.Store.Strays() != visibility.AnyStrays && rb.hints.isDone()
}
