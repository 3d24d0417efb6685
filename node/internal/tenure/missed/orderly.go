package missed

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// When many members join at once, each inherits a gap for the joiners that the older members have
// not heard of yet. That looks like the gap for the other side of a partition, but no entry lacks
// a write: a joiner orders none before the older members have confirmed it. To inherit again after
// each such journal would stop all handoffs and peeks for as long as the joins last.
//
// Only the sender of a journal can tell the two cases apart, so its answer says which it is.
// That does not cover the writes that it has got from a third process, in a journal, a request or
// gossip. The asker inherits again when it gets that process's own journal, or learns that it is
// gone. Otherwise one false alarm would spread to all joiners, and any past purge would raise one.

// isOrderly reports whether this member knows of no process that has missed one of its writes.
func (m *Machine) isOrderly() bool {
	return m.Gaps.beganEmpty && !m.Gaps.hasUndelivered && !m.Misses.hasAny
}

// listInformed adds to an answer the peers that lack no write of this member's journal.
func (m *Machine) listInformed(q, answer *pb.Message) {
	if !q.WantsContacts || !m.isOrderly() {
		return
	}
	answer.IsOrderly = true
	for id, p := range m.peers {
		if p.InView() && p.miss.number == 0 && !p.isAsking {
			answer.Informed = append(answer.Informed, uint64(id))
		}
	}
}

// lackNothing reports whether an answer shows that the entries of no peer lack a write of its
// sender.
func (gs *Gaps) lackNothing(writer *peer, answer *pb.Message, now time.Time) bool {
	mayLack := func(p *peer) bool {
		// The writer may not know a joiner yet, but that has only the entries of other peers.
		isJoiner := now.Sub(p.wasNew) < roster.SilentTerms*gs.r.Term && gs.departedAt.Before(p.Arrived)
		mayHandOff := p.inherited || (p.InView() && p.HasAnswered)
		return p != writer && mayHandOff && !isJoiner && !slices.Contains(answer.Informed, uint64(p.ID))
	}
	return answer.IsOrderly && (answer.IsNew || !roster.Any(gs.peers, mayLack)) // a new one has no writes
}
