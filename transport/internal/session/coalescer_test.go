package session

import "testing"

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
