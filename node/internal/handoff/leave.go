package handoff

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Stop ends the hand-overs for changes of the ring.
func (m *Manager) Stop() {
	m.cancel()
	<-m.done
}

// Leave hands over everything that this node holds to the next owners, hottest first. The stale
// entries of all groups come last. ctx must have a deadline. Call Stop and StopAccepting before.
// saves says that a snapshot takes what is left. Leave also waits for Gets that need a stand-in.
func (m *Manager) Leave(ctx context.Context, saves bool) error {
	m.progress.begin(m.all(), true)
	defer m.progress.end()
	logged := make(chan struct{})
	defer close(logged)
	m.cfg.Tasks.Go(func() { m.logProgress(logged) })
	pace, limit := m.leavingRate(ctx), newAdaptiveLimit(m.behind(ctx))
	var transfers []*transfer
	for _, g := range m.all() {
		t := &transfer{
			manager: m, group: g, change: peers.RingDiff{From: g.completed.Load(), To: g.Members.View()}, leaving: true,
			current: func() bool { return ctx.Err() == nil && (!saves || g.Members.View().Ring.Len() > 0) },
			rate:    pace, workers: leaveWorkers, limit: limit,
		}
		t.run(ctx)
		transfers = append(transfers, t)
	}
	stopped := false
	for _, t := range transfers {
		if t.runStale(ctx); saves {
			t.group.given = slices.Sorted(slices.Values(t.moved))
		}
		stopped = stopped || t.stopped
	}
	s, late := m.Progress(), deadline.Err(ctx)
	left := s.Refused
	if stopped { // else, what was not seen was removed or replaced meanwhile
		left += max(s.Entries-s.Seen, 0)
	}
	level := zerolog.InfoLevel
	if left > 0 && !saves { // perhaps no other member has the group
		level = zerolog.WarnLevel
	}
	m.cfg.Logger.WithLevel(level).Int64("entries", s.Given).Int64("bytes", s.Bytes).Int64("left", left).Dur("took_ms", s.Took).Msg("handed over")
	m.awaitCallers(ctx)
	if late != nil && !saves {
		return fmt.Errorf("hand over: %d of %d entries are left: %w", left, s.Entries, late)
	}
	return nil
}

// awaitCallers lets the Gets that wait for loads here take their stand-ins, because the node drops
// its entries next. It takes at most half of the time until ctx ends.
func (m *Manager) awaitCallers(ctx context.Context) {
	end, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(end)/2)
	defer cancel()
	for _, g := range m.all() {
		g.Flights.AwaitCallers(ctx, func(key string) bool {
			e, ok := g.Peek(key)
			return ok && g.HasOrigin && g.Expiry.MayReplaceError(&e, 0)
		})
	}
}

// WasHandedOver reports whether another member has taken an entry. Call it after Leave has
// returned.
func (g *Group) WasHandedOver(key string, version uint64) bool {
	if len(g.given) == 0 {
		return false
	}
	_, found := slices.BinarySearch(g.given, g.idOf(key, version))
	return found
}

// lateShare is the part of the time in which everything should be handed over, even if replies are
// slow.
const lateShare = 0.7

// behind returns a func that reports whether the hand-over is behind schedule: at its pace so far,
// it would need more than lateShare of the time until ctx ends.
func (m *Manager) behind(ctx context.Context) func() bool {
	end, _ := ctx.Deadline()
	began := time.Now()
	most := time.Until(end).Seconds() * lateShare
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
			Int64("refused", s.Refused).Msg("handing over")
	}
}
