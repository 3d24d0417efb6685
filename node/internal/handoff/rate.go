package handoff

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// servingWorkers is how many batches a node hands over at once while it serves, and
	// leaveWorkers while it leaves. Few requests at once do not delay the peers' Gets.
	servingWorkers = 8
	leaveWorkers   = 16

	// A node hands over everything within shareTime while it serves, and within leaveTime when it
	// leaves, but at no less than minRate and no more than maxRate. The rates are in bytes per
	// second.
	maxRate   = 64 << 20
	minRate   = 2 << 20
	shareTime = 4 * time.Second
	leaveTime = time.Second

	// entryCost is how many bytes an entry counts in addition to its key and value.
	entryCost = 64
)

// servingRate returns the rate for a node that serves.
func (m *Manager) servingRate() *rate.Limiter { return newRate(rateFor(m.heldBytes(), shareTime)) }

// leaveShare is how many times faster than necessary a node hands over when it leaves, if maxRate
// is too slow: everything should be done in half of the time.
const leaveShare = 2

// leavingRate returns the rate for a node that leaves. If the time until end is short, it may
// be above maxRate.
func (m *Manager) leavingRate(end time.Time) *rate.Limiter {
	held := m.heldBytes()
	left := max(time.Until(end), time.Millisecond)
	return newRate(max(rateFor(held, leaveTime), leaveShare*held/left.Seconds()))
}

// heldBytes returns how many bytes count if everything that this node owns is handed over.
func (m *Manager) heldBytes() float64 {
	var held int64
	for _, rb := range m.all() {
		s := rb.Store.Raw.Stats().Owned
		held += s.Bytes + int64(s.Entries)*entryCost
	}
	return float64(held)
}

// rateFor returns the rate in bytes per second at which some bytes take the time d, within the
// bounds. Even a few batches are not sent at once: each of them costs CPU time that Gets need.
func rateFor(bytes float64, d time.Duration) float64 {
	return min(max(bytes/d.Seconds(), minRate), maxRate)
}

// batchTime is how much of its rate a batch may take. Gets wait while a member packs or stores one,
// which takes milliseconds for maxBatchBytes of small entries.
const batchTime = 10 * time.Millisecond

// newRate returns a limiter whose burst is the size of a batch.
func newRate(perSecond float64) *rate.Limiter {
	burst := min(perSecond*batchTime.Seconds(), maxBatchBytes)
	return rate.NewLimiter(rate.Limit(perSecond), int(burst))
}

// cost returns how many bytes a batch counts for a rate.
func (b *batch) cost() int { return b.bytes - len(b.offers)*(entryBytes-entryCost) }

// waitFor waits until the rate allows to send some bytes, or until ctx ends.
func waitFor(ctx context.Context, pace *rate.Limiter, bytes int) {
	for ; bytes > 0; bytes -= pace.Burst() {
		delay := pace.ReserveN(time.Now(), min(bytes, pace.Burst())).Delay()
		if delay > 0 && !task.Sleep(ctx, delay) {
			return
		}
	}
}

// A leaving node can count on a gigabit network, and on one slow core at each end.
const (
	drainBytesPerSecond   = 120e6
	drainEntriesPerSecond = 250e3
)

// DrainTime estimates how long Leave would take at full speed.
func (m *Manager) DrainTime() time.Duration {
	var bytes, entries float64
	for _, rb := range m.all() {
		// An entry goes to its first holder, and to the one that replaces this node.
		v := rb.Store.Members.View()
		receivers := min(v.Replicas, 2, max(v.Ring.Len()-1, 0))
		owned := rb.Store.Raw.Stats().Owned
		bytes += float64(receivers) * float64(owned.Bytes)
		entries += float64(receivers * owned.Entries)
	}
	seconds := max(bytes/drainBytesPerSecond, entries/drainEntriesPerSecond)
	return time.Duration(seconds * float64(time.Second))
}

// TimeFor returns how long it may take to hand over a full group, up to an hour. Small entries
// take several times as long as their size suggests.
func TimeFor(maxBytes int64) time.Duration {
	const times = 4
	seconds := times * float64(maxBytes) / maxRate
	return time.Duration(min(seconds, time.Hour.Seconds()) * float64(time.Second))
}

const (
	// firstOffers is the limit at first, and the least if time runs out.
	firstOffers = 4

	// A reply is slow if it takes more than slowOffer times as long as the fastest ones, and
	// offerSlack. Then other requests are waiting too, for the processor, the network or the peer.
	// With each reply that is not faster, the time of the fastest ones grows by the factor
	// offerFade, so that old ones are forgotten.
	slowOffer  = 3
	offerSlack = time.Millisecond
	offerFade  = 1.002
)

// adaptiveLimit limits how many batches a leaving node offers at once. The limit grows as long as
// replies stay fast, and shrinks when they become slow, so that the rest of the machine is left to
// Gets. If time runs out, it doubles with each round trip until replies become slow.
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

// enter waits until another batch may be offered. Call leave once the offer was answered.
func (l *adaptiveLimit) enter() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.offered >= int(l.limit) {
		l.free.Wait()
	}
	l.offered++
}

// leave notes that a batch was answered after some time.
func (l *adaptiveLimit) leave(took time.Duration, isFull bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offered--
	l.free.Broadcast()
	if isFull { // beside a small batch, all others would seem slow
		l.noteLocked(took)
	}
	isSlow := isFull && took > slowOffer*l.fastest+offerSlack
	switch late := l.late(); {
	case late && isSlow: // more batches would only make the queue longer, in which Gets wait too
		l.limit = max(l.limit-0.5, firstOffers)
	case late:
		l.limit = min(l.limit+1, leaveWorkers)
	case isSlow:
		l.limit = max(l.limit-0.5, 1)
	case isFull:
		l.limit = min(l.limit+1/l.limit, leaveWorkers)
	}
}

func (l *adaptiveLimit) noteLocked(took time.Duration) {
	fading := time.Duration(float64(l.fastest) * offerFade)
	if l.fastest == 0 || took < fading {
		l.fastest = took
	} else {
		l.fastest = fading
	}
}
