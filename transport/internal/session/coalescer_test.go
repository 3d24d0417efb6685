package session

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestManyFramesDoNotWaitForTheRound(t *testing.T) {
	begun := &Rounds{due: []*coalescer{nil}} // so no further round begins
	c, writes := newCoalescer(nil, begun, 0), 0
	c.tryWrite = func(frames []byte) int { writes++; return len(frames) }
	for range 3 * (maxDeferred + 1) {
		c.queued = append(c.queued, "frame"...)
		c.flushSoon(true)
	}
	if writes != 3 || len(c.queued) > 0 {
		t.Errorf("%d writes, and %q is left, want 3 and nothing", writes, c.queued)
	}
}

func TestRoundsHardlyYieldWhileThatTakesATimeSlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Rounds
		yieldsOf := func(rounds int, takes time.Duration) (count int) {
			for range rounds {
				r.awaitOthers(func() { count++; time.Sleep(takes) })
			}
			return count
		}
		if got := yieldsOf(2*(1+hurriedRounds), timeSlice); got != 2 {
			t.Errorf("%d slow yields, want 2", got)
		}
		if got := yieldsOf(5, time.Microsecond); got != 5*yields {
			t.Errorf("%d quick yields in 5 rounds, want %d", got, 5*yields)
		}
	})
}
