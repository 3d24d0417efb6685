package peers_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

func opensAfter(b *peers.Breaker, failures int, took time.Duration) bool {
	for range failures - 1 {
		if b.Failed(took) {
			return false
		}
	}
	return b.Failed(took)
}

func TestABreakerOpensAfterFailuresInARow(t *testing.T) {
	var b peers.Breaker
	if !opensAfter(&b, 3, time.Millisecond) {
		t.Fatal("three failures in a row did not open it, or fewer did")
	}
	if ok, probe := b.Admits(); ok || probe {
		t.Errorf("open, it admits a request (%v) or a probe (%v) at once", ok, probe)
	}
	if !b.Succeeded() {
		t.Error("a reply did not close it")
	}
	if ok, _ := b.Admits(); !ok {
		t.Error("closed, it admits nothing")
	}
}

func TestABreakerOpensAfterOneSlowFailure(t *testing.T) {
	var b peers.Breaker
	if !b.Failed(time.Second) {
		t.Error("a request that took a second in vain did not open it")
	}
}

func TestBreakerOpensOnHighFailureRate(t *testing.T) {
	var b peers.Breaker
	fails := func(replies int) (n int) {
		for n = 1; n < 1000 && !b.Failed(time.Millisecond); n++ {
			for range replies {
				b.Succeeded()
			}
		}
		return n
	}
	if n := fails(20); n != 1000 {
		t.Errorf("one failure in 20 opened it after %d failures", n)
	}
	if n := fails(1); n > 50 {
		t.Errorf("one failure in 2 opened it only after %d failures", n)
	}
}

func TestABreakersWindowsGrowAndLetOneProbeThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b peers.Breaker
		b.Failed(time.Second)
		var last time.Duration
		for range 10 {
			opened := time.Now()
			for _, probe := b.Admits(); !probe; _, probe = b.Admits() {
				time.Sleep(time.Millisecond)
			}
			window := time.Since(opened)
			if ok, probe := b.Admits(); ok || probe {
				t.Fatal("while it is probed, a second request or probe is let through")
			}
			// A window is twice as long as the last one. Each varies by up to a quarter, and is
			// checked every millisecond.
			if window+2*time.Millisecond < last*6/5 && window < 7500*time.Millisecond || window > 12500*time.Millisecond {
				t.Errorf("a window of %v after one of %v", window, last)
			}
			last = window
			b.Probed()
		}
		if !b.Succeeded() {
			t.Fatal("a reply did not close it")
		}
		time.Sleep(time.Minute)
		b.Failed(time.Second)
		time.Sleep(time.Second)
		if _, probe := b.Admits(); !probe {
			t.Error("after a good minute, the first window is not a short one")
		}
	})
}

func TestBreakerIgnoresProbeFromBeforeClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b peers.Breaker
		b.Failed(time.Second)
		time.Sleep(time.Second)
		if _, probe := b.Admits(); !probe {
			t.Fatal("it admits no probe after a second")
		}
		b.Succeeded() // a write got a reply
		for range 10 {
			b.Probed()
		}
		time.Sleep(time.Second)
		b.Failed(time.Second)
		time.Sleep(time.Second + 300*time.Millisecond) // the second window is 1.25 s at most
		if _, probe := b.Admits(); !probe {
			t.Error("it admits no probe after the second window")
		}
	})
}

func TestABreakerForgetsWhatFailedWhileItWasOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b peers.Breaker
		for range 1000 { // writes are sent to a peer that is down too
			b.Failed(time.Millisecond)
		}
		if !b.Succeeded() {
			t.Fatal("a reply did not close it")
		}
		time.Sleep(100 * time.Millisecond)
		if b.Failed(time.Second) {
			t.Error("a request that was sent during the outage opens it again")
		}
		if b.Failed(time.Millisecond) {
			t.Error("after an outage, a single quick failure opens it again")
		}
	})
}
