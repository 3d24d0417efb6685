package handoff_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
)

func TestAdaptiveLimitFollowsLatency(t *testing.T) {
	late, isFull := false, true
	limit := handoff.NewAdaptiveLimit(func() bool { return late })
	replies := func(n int, took time.Duration) int {
		for range n {
			limit.Enter()
			limit.Leave(took, isFull)
		}
		return limit.Limit()
	}
	if n := replies(1000, time.Millisecond); n < 16 {
		t.Errorf("a limit of %d after replies that came as fast as ever", n)
	}
	if n := replies(100, 20*time.Millisecond); n != 1 {
		t.Errorf("a limit of %d after slow replies", n)
	}
	late = true
	if n := replies(100, 20*time.Millisecond); n != 4 {
		t.Errorf("a limit of %d after slow replies where time runs out", n)
	}
	isFull = false // as with many small groups
	if n := replies(1000, 20*time.Millisecond); n < 16 {
		t.Errorf("a limit of %d where time runs out", n)
	}
}

func TestHandoffRateScalesWithBacklog(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct{ held, serving, leaving float64 }{
		{0, 2 * mb, 2 * mb},
		{16 * mb, 4 * mb, 16 * mb},
		{128 * mb, 32 * mb, 64 * mb},
		{1024 * mb, 64 * mb, 64 * mb},
	} {
		if serving, leaving := handoff.HandOverPace(c.held); serving != c.serving || leaving != c.leaving {
			t.Errorf("%v bytes are handed over at %v bytes/s, want %v; by a node that leaves at %v, want %v",
				c.held, serving, c.serving, leaving, c.leaving)
		}
	}
}

func TestBatchesAreOnlyAsLargeAsTheRateNeeds(t *testing.T) {
	if small, large := handoff.BatchBytes(1<<20), handoff.BatchBytes(1<<30); small > 32<<10 || large != 256<<10 {
		t.Errorf("a batch has %d bytes of 1 MiB, and %d bytes of 1 GiB", small, large)
	}
}
