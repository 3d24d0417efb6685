package handoff

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Stop ends the hand-overs for changes of the ring.
func (m *Manager) Stop() {
	m.cancel()
	<-m.done
}

// Leave hands over everything that this node holds to the next owners, in the order of urgency. The
// stale entries of all groups come last. ctx must have a deadline. Call Stop and StopAccepting
// before. saves says that a snapshot takes what is left. Leave also waits for Gets that need a
// stand-in. It fails if ctx ends, or if entries without an origin are lost although members stay.
func (m *Manager) Leave(ctx context.Context, saves bool) error {
	m.progress.begin(m.all(), true)
	defer m.progress.end()
	logged := make(chan struct{})
	defer close(logged)
	m.cfg.Tasks.Go(func() { m.logProgress(logged) })
	pace := m.leavingRate(ctx)
	d := newDeparture(ctx, m, saves)
	var transfers []*transfer
	for _, rb := range m.all() {
		transfers = append(transfers, &transfer{
			manager: m, rebalancer: rb, change: peers.RingDiff{From: rb.completed.Load(), To: rb.Store.Members.View()},
			current: func() bool { return ctx.Err() == nil && hasSuccessor(rb.Store.Members.View()) },
			rate:    pace, departure: d,
		})
	}
	for level := range numUrgencies {
		urgent := slices.DeleteFunc(slices.Clone(transfers), func(t *transfer) bool { return t.rebalancer.urgency() != level })
		sendAll(ctx, leaveWorkers, inTurns(urgent, (*transfer).fresh))
	}
	sendAll(ctx, leaveWorkers, inTurns(transfers, (*transfer).leftStale))
	for _, t := range transfers {
		slices.Sort(t.moved)
		t.rebalancer.given = t.moved
	}
	err := m.report(leftoverOf(transfers), saves, deadline.Err(ctx))
	m.awaitCallers(ctx)
	return err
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

// awaitCallers lets the Gets that wait for loads here take their stand-ins, because the node drops
// its entries next. It takes at most half of the time until ctx ends.
func (m *Manager) awaitCallers(ctx context.Context) {
	end, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(end)/2)
	defer cancel()
	for _, rb := range m.all() {
		rb.Store.KeyState.Loads.AwaitCallers(ctx, func(key string) bool {
			e, ok := rb.Store.Raw.Peek(key)
			return ok && rb.Store.HasOrigin && rb.Store.Expiry.MayReplaceError(&e, 0)
		})
	}
}

// WasHandedOver reports whether another member has taken an entry. Call it after Leave has
// returned.
func (rb *Rebalancer) WasHandedOver(key string, version uint64) bool {
	if len(rb.given) == 0 {
		return false
	}
	_, found := slices.BinarySearch(rb.given, rb.idOf(key, version))
	return found
}

// Even if replies are slow, everything should be handed over within lateTimes as long as the rate
// needs, and within lateShare of the time to leave. On a busy machine all replies are slow, and one
// batch at a time would take all the time that the schedule allows.
const (
	lateTimes = 1.5
	lateShare = 0.7
)

// behind returns a func that reports whether the hand-over is behind schedule, at its pace so far.
func (m *Manager) behind(ctx context.Context) func() bool {
	end, _ := ctx.Deadline()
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
