package keystate_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// While the origin lags behind a write, members accept old values from each other. A write that
// comes late must not begin that time again.
func TestLagIsNotRestartedByALateWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lag = time.Second
		g := newLagging(t, lag)
		nothing := func(uint64) {}
		late := g.clock.NowWrite()
		time.Sleep(time.Millisecond)
		g.Invalidate(hash, key, 0, nothing)
		time.Sleep(lag / 2)
		loaded := g.clock.Now() // by a member that has not heard of the write
		if !g.Accepts(hash, key, loaded) {
			t.Error("while the origin lags, what it gives is refused")
		}
		time.Sleep(lag)
		g.Invalidate(hash, key, late, nothing)
		if g.Accepts(hash, key, loaded) {
			t.Error("an old value is accepted after a late write")
		}
		g.InvalidateAll(late, func() {})
		if g.Accepts(hash, key, loaded) {
			t.Error("an old value is accepted after a late purge")
		}
	})
}

func TestALoadAfterTheLagIsAcceptedDespiteClockSkew(t *testing.T) {
	const lag = time.Second
	for _, skew := range []time.Duration{0, 20 * time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			owner, reader := newLagging(t, lag), newLagging(t, lag)
			writer := hlc.Clock{Error: skew}
			written := writer.NowWrite()
			for _, g := range []*group{owner, reader} {
				g.clock.Observe(written)
				g.Invalidate(hash, key, written, func(uint64) {})
			}
			time.Sleep(lag + time.Millisecond)
			a, err := owner.Loads.Do(t.Context(), hash, key, brings("new", 0, new(int)))
			if err != nil || !reader.Accepts(hash, key, a.Version) {
				t.Errorf("with a skew of %v, the value is refused (error: %v)", skew, err)
			}
		})
	}
}

// The other members get the invalidation like any write, so they refuse the value after the lag.
func TestALoadSoonAfterADroppedValueExpiresWithTheLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lag = time.Second
		g := newLagging(t, lag)
		g.DropOlder(hash, key, g.clock.NowWrite())
		a, err := g.Loads.Do(t.Context(), hash, key, func(context.Context) keystate.Outcome {
			return keystate.Outcome{Answer: keystate.Answer{From: keystate.FromOrigin}}
		})
		if err != nil || a.TTL != lag {
			t.Errorf("the value has a TTL of %v (error: %v), want %v", a.TTL, err, lag)
		}
	})
}

// Such a value is newer than the invalidation that is on its way, which therefore keeps it.
func TestALoadUnderAHoldExpiresWithTheLag(t *testing.T) {
	const lag = 2 * keystate.MaxHold
	for _, c := range []struct {
		name, prefix string
		delay, ttl   time.Duration
	}{
		{"held", key, time.Millisecond, lag - time.Millisecond},
		{"the hold has expired", key, keystate.MaxHold + time.Second, lag - keystate.MaxHold - time.Second},
		{"the origin has caught up", key, lag, 0},
		{"another prefix", "other", time.Millisecond, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newLagging(t, lag)
				g.Holds.Add("initiator", c.prefix, 1)
				time.Sleep(c.delay)
				g.Holds.Add("initiator", "unrelated", 2) // prunes the holds
				a, err := g.Loads.Do(t.Context(), hash, key, func(context.Context) keystate.Outcome {
					return keystate.Outcome{Answer: keystate.Answer{From: keystate.FromOrigin}}
				})
				if err != nil || a.TTL != c.ttl {
					t.Errorf("the value has a TTL of %v (error: %v), want %v", a.TTL, err, c.ttl)
				}
			})
		})
	}
}

// A caller on another member may join a fetch that has waited for the load since the lag.
func TestALoadThatOutlastsTheLagIsNotCurrentAfterIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lag = 100 * time.Millisecond
		g := newLagging(t, lag)
		g.Invalidate(hash, key, 0, func(uint64) {})
		written := time.Now()
		a, err := g.Loads.Do(t.Context(), hash, key, func(context.Context) keystate.Outcome {
			time.Sleep(3 * lag)
			return keystate.Outcome{Answer: keystate.Answer{From: keystate.FromOrigin}}
		})
		if err != nil || !a.Covers(written.Add(lag/2)) {
			t.Errorf("a caller within the lag cannot use the value (error: %v)", err)
		}
		if a.Covers(written.Add(2 * lag)) {
			t.Error("a caller after the lag gets a value that was read during it")
		}
	})
}
