package keystate_test

import (
	"testing"
	"testing/synctest"
	"time"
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
