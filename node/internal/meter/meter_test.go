package meter_test

import (
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

func TestSamplesStandForAllHits(t *testing.T) {
	var c meter.Counters
	var top meter.TopKeys
	var lookups int
	c.Init("scores", &top, func(string) { lookups++ })
	hit := func(key string, times int) (samples int) {
		lookups = 0
		for range times {
			c.CountHit(keystate.FromLocal, key)
		}
		return lookups
	}
	samples := hit("frequent", 200_000)
	if timed, _, _ := c.GetSeconds(keystate.FromLocal).Snapshot(); samples > 4000 || timed < 190_000 || timed > 210_000 {
		t.Errorf("%d samples stand for %d of 200,000 hits", samples, timed)
	}
	for range 30 {
		c.Relax()
	}
	if samples := hit("rare", 37); samples != 37 || c.Gets(keystate.FromLocal) != 200_037 {
		t.Errorf("%d of 37 hits are samples, and %d Gets were counted", samples, c.Gets(keystate.FromLocal))
	}
}

func TestGroupTimesAPeersLoadAsAGetFromThePeer(t *testing.T) {
	var c meter.Counters
	c.Init("scores", new(meter.TopKeys), nil)
	c.CountMiss(keystate.FromPeerLoad, "a", time.Millisecond)
	fetched := keystate.Outcome{Answer: keystate.Answer{From: keystate.FromPeer}}
	c.CountMisses([]string{"b", "c", "d"}, []keystate.Outcome{fetched, {}, fetched}, []int{0, 2}, time.Minute)
	count, sum, upTo := c.GetSeconds(keystate.FromPeer).Snapshot()
	at := slices.Index(meter.Bounds[:], time.Millisecond)
	if c.Gets(keystate.FromPeerLoad) != 1 || count != 3 || sum != 2*time.Minute+time.Millisecond || upTo[at-1] != 0 || upTo[at] != 1 || upTo[len(upTo)-1] != 1 {
		t.Errorf("%d Gets took %v: %v", count, sum, upTo)
	}
}
