package uptime_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
)

func TestWithoutASuspendTheClockIsTheMonotonicOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		uptime.SimulateSuspend(time.Hour) // before its start
		var c uptime.Clock
		c.Init()
		for range 1000 {
			time.Sleep(time.Millisecond)
			if got, want := c.Now(), time.Since(c.Started()); got != want {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
	})
}

func TestTheClockCountsASuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c uptime.Clock
		c.Init()
		time.Sleep(time.Second)
		before, readAt := c.Now(), time.Now()
		uptime.SimulateSuspend(time.Hour)
		now := c.Now()
		if passed := now - before; passed.Round(time.Minute) != time.Hour {
			t.Errorf("%v have passed", passed)
		}
		if c.At(time.Now()) != now || !c.TimeOf(now).Equal(time.Now()) || !c.ReadAt(now).Equal(time.Now()) {
			t.Error("the conversions of the present differ from it")
		}
		if ago := time.Since(c.TimeOf(before)); ago != now-before {
			t.Errorf("the earlier reading is %v ago, want %v", ago, now-before)
		}
		if c.ReadAt(before).Before(readAt) {
			t.Errorf("ReadAt is %v too early", readAt.Sub(c.ReadAt(before)))
		}
	})
}

// BenchmarkNow compares the clock with the monotonic one, which it reads.
func BenchmarkNow(b *testing.B) {
	var c uptime.Clock
	c.Init()
	b.Run("clock=uptime", func(b *testing.B) {
		for b.Loop() {
			c.Now()
		}
	})
	b.Run("clock=monotonic", func(b *testing.B) {
		for b.Loop() {
			_ = time.Since(c.Started())
		}
	})
}
