package ownership

import (
	"slices"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// barrier says which writes a peer's question waits for. A repeated question keeps its barrier, so
// a steady stream of writes cannot delay a confirmation forever.
type barrier struct {
	question uint64 // its pb.Message.Round; 0 if there is no barrier
	cohort   uint64 // the first one that it does not wait for
}

// Verdict says whether the sender of a question may take over its keys. BUSY becomes a confirmation
// once Writes.HasBefore(cohort) is false.
func (m *Machine) Verdict(q *pb.Message) (_ pb.Verdict, cohort uint64) {
	p := m.peers[roster.ID(q.From)]
	if p == nil {
		p = &peer{Peer: new(roster.Peer)}
	}
	haveEachOther := q.HasReceiver && p.IsOnRing()
	claimSameKeys := q.HasKeys && m.r.View.Self.OnRing && !haveEachOther
	missesWrites := !p.InView() && !q.Unreached // an unreached member expects none
	switch {
	case claimSameKeys || missesWrites:
		p.barrier = barrier{}
		return pb.Verdict_OBJECTS, 0
	case q.Round == 0 || !q.HasKeys:
		return pb.Verdict_CONFIRMS, 0
	case p.barrier.question != q.Round:
		p.barrier = barrier{question: q.Round, cohort: m.Writes.Next()}
	}
	return pb.Verdict_BUSY, p.barrier.cohort
}

// Cohort is the writes that began between two questions.
type Cohort struct {
	Running atomic.Int64 // how many of them have not ended
	number  uint64
}

// Cohorts has all running writes. Only Current may be called concurrently with other methods.
type Cohorts struct {
	current atomic.Pointer[Cohort]
	earlier []*Cohort // includes all that still have running writes
}

// Current returns the cohort in which a new write counts itself.
func (c *Cohorts) Current() *Cohort { return c.current.Load() }

// Next begins a cohort, and returns its number.
func (c *Cohorts) Next() uint64 {
	last := c.Current()
	c.current.Store(&Cohort{number: last.number + 1}) // before the count is read: see tenure.Claim.TryBegin
	c.earlier = slices.DeleteFunc(append(c.earlier, last), func(e *Cohort) bool { return e.Running.Load() == 0 })
	return last.number + 1
}

// HasBefore reports whether a write from before the cohort with a number is running.
func (c *Cohorts) HasBefore(number uint64) bool {
	has := func(e *Cohort) bool { return e.number < number && e.Running.Load() > 0 }
	return has(c.Current()) || slices.ContainsFunc(c.earlier, has)
}
