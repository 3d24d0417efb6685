package peers_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

func TestHedgesStartAt95thPercentile(t *testing.T) {
	var latency peers.Latency
	if after := latency.HedgeAfter(); after != 50*time.Millisecond {
		t.Errorf("a peer that never answered is hedged after %v", after)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		latency.Observe(time.Duration(random.Float64() * float64(20*time.Millisecond)))
	}
	p95 := latency.HedgeAfter()
	if p95 < 17*time.Millisecond || p95 > 21*time.Millisecond {
		t.Errorf("the p95 of times from 0 to 20 ms is estimated as %v", p95)
	}
	latency.Hedged(40)
	if after := latency.HedgeAfter(); after != 2*p95 {
		t.Errorf("when few hedges are left, they come after %v, want twice the p95 of %v", after, p95)
	}
}

func TestConnectLatencyIsSoonForgotten(t *testing.T) {
	var latency peers.Latency
	latency.Observe(20 * time.Millisecond)
	for range 150 {
		latency.Observe(time.Millisecond / 2)
	}
	if after := latency.HedgeAfter(); after > 3*time.Millisecond {
		t.Errorf("after 150 replies within 0.5 ms, and a first one of 20 ms, a copy is asked for after %v", after)
	}
}
