package delegate

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// A request says which state its sender expects of the helper. A helper whose state is worse
// declines, and replies with that state. So members learn of each other's origins without loads.

const (
	// maxHelpers is how many members one member turns to, so that its requests do not grow with
	// the cluster. They follow its name on the ring, so different members have different ones.
	maxHelpers = 16

	// maxRequests bounds the requests for one load. Each helper may decline once.
	maxRequests = maxHelpers + 2

	// stateLasts is for how long a helper's state is believed. Then it is expected to work again.
	stateLasts = time.Second

	// insistPause is the time between the loads that a member in doubt gives to failing helpers.
	// These may only have met bad keys, and may have no other loads that would show that.
	insistPause = time.Second
)

// helpers is what a member knows of the origins of others. The zero value is ready to use.
type helpers struct {
	mu         sync.Mutex         // guards following
	byID       map[uint64]*helper // by peers.Process.ID
	turns      uint64             // how often a helper was chosen
	insistedAt time.Time
	hasRunHere bool // a load was left to this member since insistedAt
}

type helper struct {
	state   origin.State
	stateAt time.Time
	turn    uint64 // when it was last chosen
}

func (h *helper) expected() origin.State {
	if time.Since(h.stateAt) >= stateLasts {
		return origin.Works
	}
	return h.state
}

// compare orders helpers by preference. Those with the same state take turns.
func (h *helper) compare(other *helper) int {
	return cmp.Or(cmp.Compare(h.expected(), other.expected()), cmp.Compare(h.turn, other.turn))
}

// choose returns the member to ask, and the state to expect of it. It returns nil if the load is
// better run here.
func (all *helpers) choose(candidates []*peers.Peer, isBroken bool) (*peers.Peer, origin.State) {
	if len(candidates) == 0 {
		return nil, origin.Unusable
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	all.forgetOthersLocked(candidates)
	best := slices.MinFunc(candidates, func(a, b *peers.Peer) int { return all.findLocked(a).compare(all.findLocked(b)) })
	h := all.findLocked(best)
	state := h.expected()
	switch {
	case state >= origin.Unusable:
		return nil, state
	case state == origin.Failing && !isBroken && !all.mayInsistLocked():
		return nil, state
	}
	all.turns++
	h.turn = all.turns
	return best, state
}

// mayInsistLocked is never true twice in a row, so that the member finds out when an outage ends.
func (all *helpers) mayInsistLocked() bool {
	if !all.hasRunHere || time.Since(all.insistedAt) < insistPause {
		all.hasRunHere = true
		return false
	}
	all.hasRunHere = false
	all.insistedAt = time.Now()
	return true
}

func (all *helpers) findLocked(p *peers.Peer) *helper {
	if all.byID == nil {
		all.byID = make(map[uint64]*helper)
	}
	if all.byID[p.ID] == nil {
		all.byID[p.ID] = new(helper)
	}
	return all.byID[p.ID]
}

func (all *helpers) forgetOthersLocked(candidates []*peers.Peer) {
	if len(all.byID) <= 2*maxHelpers {
		return
	}
	maps.DeleteFunc(all.byID, func(id uint64, _ *helper) bool {
		return !slices.ContainsFunc(candidates, func(p *peers.Peer) bool { return p.ID == id })
	})
}

func (all *helpers) noteState(p *peers.Peer, state origin.State) {
	all.mu.Lock()
	defer all.mu.Unlock()
	h := all.findLocked(p)
	h.state = state
	h.stateAt = time.Now()
}
