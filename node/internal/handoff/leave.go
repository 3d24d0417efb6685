package handoff

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
)

// departure is the shutdown of a node.
type departure struct {
	end        time.Time   // when the time for its handoff is over
	isCutShort atomic.Bool // Leave has returned before the handoff was complete
}

// IsLeaving reports whether BeginLeave was called.
func (m *Manager) IsLeaving() bool { return m.departure.Load() != nil }

// BeginLeave says that the node shuts down, and has until end for its handoff. Call it before the
// node asks to leave the view.
func (m *Manager) BeginLeave(end time.Time) {
	m.departure.Store(&departure{end: end})
	m.progress.update(func(p *progress) {
		if !p.Running {
			p.Progress = Progress{Leaving: true}
		}
	})
}

// Leave waits until this node has handed over its entries, or cannot. Those that no member has
// taken stay in the store. saves says that a snapshot takes them. Leave fails if ctx ends, or if
// entries without an origin are lost although members stay.
func (m *Manager) Leave(ctx context.Context, saves bool) error {
	logged := make(chan struct{})
	defer close(logged)
	m.cfg.Tasks.Go(func() { m.logProgress(logged) })
	isDrained := m.awaitDrained(ctx, !saves && m.hasIrreplaceable())
	m.Stop()
	m.departure.Load().isCutShort.Store(!isDrained)
	var late error
	if !isDrained {
		late = deadline.Err(ctx)
	}
	return m.report(m.leftover(), saves, late)
}

func (m *Manager) hasIrreplaceable() bool {
	return slices.ContainsFunc(m.all(), func(rb *Rebalancer) bool {
		return rb.isIrreplaceable() && rb.Store.Raw.Stats().Owned.Entries > 0
	})
}

// OwesReplicas reports whether Leave has left entries unsent that other members hold too. Those
// rely on this node to send them, and do so themselves only if it is excluded.
func (m *Manager) OwesReplicas() bool {
	owes := func(rb *Rebalancer) bool {
		v := rb.Store.Members.View()
		return v.IsLeaving() && v.Replicas > 1 && v.Ring.Len() > 1 && rb.countValues() > 0
	}
	return m.departure.Load().isCutShort.Load() && slices.ContainsFunc(m.all(), owes)
}

// awaitDrained returns false if ctx ends first, or no view will come in which this node is leaving.
//
// If the entries exist nowhere else, one of two members waits for a lost quorum, because the other
// cannot have excluded it.
func (m *Manager) awaitDrained(ctx context.Context, hasOnlyCopies bool) bool {
	a := m.cfg.Authority
	for {
		changed := a.Changes()
		v := a.View()
		isAlone := len(v.Others) == 0 && !v.IsLeaving()
		isPatient := hasOnlyCopies && len(v.Others) == 1
		if !v.IsMember || isAlone || (a.IsStuck() && !isPatient) {
			return false
		}
		select {
		case <-changed:
		case <-m.done:
			return true
		case <-ctx.Done():
			return false
		}
	}
}

// Stop ends the handoffs.
func (m *Manager) Stop() {
	m.cancel()
	<-m.done
}

// urgency says which groups a leaving node hands over first, because its time may run out.
type urgency int

const (
	irreplaceable urgency = iota // the group has no origin
	costly                       // see Rebalancer.First
	reloadable
	numUrgencies
)

func (rb *Rebalancer) urgency() urgency {
	switch {
	case !rb.Store.HasOrigin:
		return irreplaceable
	case rb.First:
		return costly
	}
	return reloadable
}

// inTurns returns one batch of each transfer in turn. So the hottest entries of each group come
// before the cold ones of all others.
func inTurns(transfers []*transfer, entriesOf func(*transfer) entries) entries {
	return func(yield func(*transfer, *batch) bool) {
		var waiting []func() (*transfer, *batch, bool)
		for _, t := range transfers {
			if t.rebalancer.Store.Raw.Len() > 0 {
				next, stop := iter.Pull2(entriesOf(t))
				defer stop()
				waiting = append(waiting, next)
			}
		}
		for len(waiting) > 0 {
			next := waiting[0]
			waiting = waiting[1:]
			t, b, ok := next()
			if !ok {
				continue
			}
			if !yield(t, b) {
				return
			}
			waiting = append(waiting, next)
		}
	}
}

// Even if replies are slow, everything should be handed over within lateTimes as long as the rate
// needs, and within lateShare of the time to leave. On a busy machine all replies are slow, and one
// batch at a time would take all the time that the schedule allows.
const (
	lateTimes = 1.5
	lateShare = 0.7
)

// behind returns a func that reports whether the hand-over is behind schedule, at its pace so far.
func (m *Manager) behind(end time.Time) func() bool {
	began := time.Now()
	needed := max(leaveTime.Seconds(), m.heldBytes()/maxRate)
	most := min(lateTimes*needed, lateShare*time.Until(end).Seconds())
	return func() bool {
		p := m.Progress()
		return float64(p.Seen) < float64(p.Entries)*time.Since(began).Seconds()/most
	}
}

// logEvery is how often a leaving node logs its progress.
const logEvery = 2 * time.Second

// logProgress logs the progress of the hand-over until stop is closed.
func (m *Manager) logProgress(stop <-chan struct{}) {
	tick := time.NewTicker(logEvery)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		s := m.Progress()
		m.cfg.Logger.Info().Int64("entries", s.Seen).Int64("of", s.Entries).Int64("given", s.Given).Int64("bytes", s.Bytes).
			Int64("refused", s.Refused).Msg("handoff in progress")
	}
}
