package handoff

import "time"

// AdaptiveLimit is an adaptiveLimit with its methods exported.
type AdaptiveLimit struct{ l *adaptiveLimit }

func NewAdaptiveLimit(late func() bool) AdaptiveLimit         { return AdaptiveLimit{newAdaptiveLimit(late)} }
func (l AdaptiveLimit) Enter()                                { l.l.enter() }
func (l AdaptiveLimit) Leave(took time.Duration, isFull bool) { l.l.leave(took, isFull) }
func (l AdaptiveLimit) Limit() int                            { return int(l.l.limit) }

// HandOverPace returns the rates, in bytes per second, at which a node hands over some bytes while
// it serves, and when it leaves.
func HandOverPace(bytes float64) (serving, leaving float64) {
	return rateFor(bytes, shareTime), rateFor(bytes, leaveTime)
}

// BatchBytes returns the size of a batch for a member that holds some bytes, and serves.
func BatchBytes(held float64) int { return newRate(rateFor(held, shareTime)).Burst() }
