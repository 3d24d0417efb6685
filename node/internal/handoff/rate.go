package handoff

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// servingWorkers is how many entries a node hands over at once while it serves, and
	// leaveWorkers while it leaves. Few requests at once do not delay the peers' Gets.
	servingWorkers = 8
	leaveWorkers   = 32

	// A node hands over everything within shareTime while it serves, and within leaveTime when it
	// leaves, but at no less than minRate and no more than maxRate. The rates are in bytes per
	// second.
	maxRate   = 64 << 20
	minRate   = 2 << 20
	shareTime = 4 * time.Second
	leaveTime = time.Second

	// entryCost is how many bytes an entry counts in addition to its key and value.
	entryCost = 512

	// burstTime is for how much time a rate may be used up at once. It is as much as a timer may be
	// late.
	burstTime = 2 * time.Millisecond
)

// servingRate returns the rate for a node that serves.
func (m *Manager) servingRate() *rate.Limiter { return newRate(rateFor(m.heldBytes(), shareTime)) }

// leaveShare is how many times faster than necessary a node hands over when it leaves, if maxRate
// is too slow: everything should be done in half of the time.
const leaveShare = 2

// leavingRate returns the rate for a node that leaves. If the time until ctx ends is short, it may
// be above maxRate.
func (m *Manager) leavingRate(ctx context.Context) *rate.Limiter {
	held := m.heldBytes()
	pace := rateFor(held, leaveTime)
	if end, ok := ctx.Deadline(); ok {
		left := max(time.Until(end), time.Millisecond)
		pace = max(pace, leaveShare*held/left.Seconds())
	}
	return newRate(pace)
}

// heldBytes returns how many bytes count if everything that this node owns is handed over.
func (m *Manager) heldBytes() float64 {
	var held int64
	for _, g := range m.all() {
		s := g.Store.Stats().Owned
		held += s.Bytes + int64(s.Entries)*entryCost
	}
	return float64(held)
}

// rateFor returns the rate in bytes per second at which some bytes take the time d, within the
// bounds. Even a few entries are not sent at once: each of them costs processor time that Gets
// need.
func rateFor(bytes float64, d time.Duration) float64 {
	return min(max(bytes/d.Seconds(), minRate), maxRate)
}

func newRate(perSecond float64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(perSecond), int(perSecond*burstTime.Seconds()))
}

// waitFor waits until the rate allows to send an entry. It returns false if ctx ends before.
func waitFor(ctx context.Context, pace *rate.Limiter, h held) bool {
	for bytes := h.size() + entryCost; bytes > 0; bytes -= pace.Burst() {
		if pace.WaitN(ctx, min(bytes, pace.Burst())) != nil {
			return false
		}
	}
	return true
}

// TimeFor returns how long it may take to hand over a full group, up to an hour. Because of
// entryCost, small entries count for several times their size.
func TimeFor(maxBytes int64) time.Duration {
	const times = 4
	seconds := times * float64(maxBytes) / maxRate
	return time.Duration(min(seconds, time.Hour.Seconds()) * float64(time.Second))
}

const (
	// firstOffers is the limit at first.
	firstOffers = 4

	// A reply is slow if it takes more than slowOffer times as long as the fastest ones, and
	// offerSlack. Then other requests are waiting too, for the processor, the network or the peer.
	// With each reply that is not faster, the time of the fastest ones grows by the factor
	// offerFade, so that old ones are forgotten.
	slowOffer  = 3
	offerSlack = time.Millisecond
	offerFade  = 1.002
)

// adaptiveLimit limits how many entries a leaving node offers at once. The limit grows as long as
// replies stay fast, and shrinks when they become slow, so that the rest of the machine is left to
// Gets. If time runs out, it doubles with each round trip.
type adaptiveLimit struct {
	mu      sync.Mutex // guards following
	free    sync.Cond  // signals on mu that an offer was answered
	limit   float64
	offered int           // how many offers wait for an answer
	fastest time.Duration // how long the fastest replies took
	late    func() bool   // whether the time is running out
}

func newAdaptiveLimit(late func() bool) *adaptiveLimit {
	l := &adaptiveLimit{limit: firstOffers, late: late}
	l.free.L = &l.mu
	return l
}

// enter waits until another entry may be offered. Call leave once the offer was answered.
func (l *adaptiveLimit) enter() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.offered >= int(l.limit) {
		l.free.Wait()
	}
	l.offered++
}

// leave notes that an offer was answered after some time.
func (l *adaptiveLimit) leave(took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offered--
	if fading := time.Duration(float64(l.fastest) * offerFade); l.fastest == 0 || took < fading {
		l.fastest = took
	} else {
		l.fastest = fading
	}
	switch {
	case l.late():
		l.limit = min(l.limit+1, leaveWorkers)
	case took > slowOffer*l.fastest+offerSlack:
		l.limit = max(l.limit-0.5, 1)
	default:
		l.limit = min(l.limit+1/l.limit, leaveWorkers)
	}
	l.free.Broadcast()
}
