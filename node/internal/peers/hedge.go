package peers

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// AskHedged is Ask for the key's owner. If that takes longer than usual, it also calls askCopy,
// which asks the next holder for its value, and returns the first answer. While p is known to be
// stalled, it calls askCopy first, and asks p only if that finds nothing.
func (p *Peer) AskHedged(
	ctx context.Context, r transport.Request, askCopy func(context.Context) (transport.Response, bool),
) (transport.Response, error) {
	if p.checking[isStalled].Load() {
		if resp, ok := askCopy(ctx); ok {
			return resp, nil
		}
		r.At = time.Time{}
		return p.Ask(ctx, &r)
	}
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	p.latency.asked.Add(1)
	started, replies := time.Now(), p.breaker.replies.Load()
	copies := make(chan transport.Response, 1)
	timer := time.AfterFunc(p.latency.hedgeDelay(), func() {
		defer close(copies)
		if p.latency.hedgeBudget() <= 0 {
			return
		}
		p.latency.hedged.Add(1)
		if resp, ok := askCopy(asking); ok {
			copies <- resp
			cancel()
			if p.breaker.replies.Load() == replies {
				p.latency.hedged.Add(1) // startCheck makes one more request
				p.startCheck(isStalled, r.Group, r.Key)
			}
		}
	})
	resp, err := p.Ask(asking, &r)
	if err == nil {
		p.latency.observe(time.Since(started))
	}
	if timer.Stop() {
		return resp, err
	}
	if err == nil {
		cancel()
	}
	if copied, ok := <-copies; ok && err != nil {
		return copied, nil
	}
	return resp, err
}

const (
	// minHedgeDelay and maxHedgeDelay bound the latency estimate that sets the hedge delay.
	minHedgeDelay = 500 * time.Microsecond
	maxHedgeDelay = 50 * time.Millisecond

	// One in hedgeEvery requests to a peer may be hedged, plus an initial budget of freeHedges.
	hedgeEvery = 50
	freeHedges = 64

	// If fewer than hedgeReserve hedges are left, a request is hedged only after hedgePatience
	// times the usual delay. So some are left when the peer stalls.
	hedgeReserve  = 32
	hedgePatience = 2
)

// latency estimates how long a peer takes to answer, and counts how many requests to it were
// hedged. Its methods may be called concurrently.
type latency struct {
	p95           atomic.Uint64 // 95th percentile in ns, as the bits of a float64; 0: not known
	asked, hedged atomic.Int64
	answered      atomic.Int64
}

// observe updates the p95 estimate with a reply's latency. A reply slower than the estimate raises
// it 19 times as much as a faster reply lowers it, so it settles where 1 in 20 is slower. The steps
// are larger at first, because the first replies include the time to connect. Concurrent calls may
// overwrite each other's result.
func (t *latency) observe(took time.Duration) {
	const firstStep, lastStep = 0.05, 0.01
	step := min(max(1/float64(t.answered.Add(1)), lastStep), firstStep)
	p95 := math.Float64frombits(t.p95.Load())
	switch {
	case p95 == 0:
		p95 = float64(took)
	case float64(took) > p95:
		p95 *= 1 + 19*step
	default:
		p95 *= 1 - step
	}
	t.p95.Store(math.Float64bits(min(max(p95, float64(minHedgeDelay)), float64(maxHedgeDelay))))
}

// hedgeBudget returns how many more requests may be hedged now. It may be negative.
func (t *latency) hedgeBudget() int64 {
	return t.asked.Load()/hedgeEvery + freeHedges - t.hedged.Load()
}

// hedgeDelay returns how long to wait for a reply before sending the hedged request.
func (t *latency) hedgeDelay() time.Duration {
	p95 := time.Duration(math.Float64frombits(t.p95.Load()))
	switch {
	case p95 == 0:
		return maxHedgeDelay
	case t.hedgeBudget() < hedgeReserve:
		return p95 * hedgePatience
	}
	return p95
}
