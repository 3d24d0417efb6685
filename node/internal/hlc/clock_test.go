package hlc_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

func TestVersionsRise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the time stands still
		var c hlc.Clock
		last := uint64(0)
		for i := range 1000 {
			v := c.Now()
			if i%3 == 0 {
				v = c.NowWrite()
			}
			if v <= last || hlc.IsWrite(v) != (i%3 == 0) {
				t.Fatalf("version %d is %d after %d", i, v, last)
			}
			last = v
		}
	})
}

func TestVersionAfterMessageIsNewer(t *testing.T) {
	ahead, behind := hlc.Clock{Error: time.Hour}, hlc.Clock{Error: -time.Hour}
	sent := ahead.NowWrite()
	if !behind.Observe(sent) {
		t.Fatal("a version that is hours ahead is refused")
	}
	if v := behind.Now(); v <= sent {
		t.Errorf("got %d after %d", v, sent)
	}
}

func TestAVersionOfTheFarFutureIsRefused(t *testing.T) {
	var c hlc.Clock
	before := c.Now()
	if c.Observe(uint64(time.Now().Add(25 * time.Hour).UnixNano())) {
		t.Error("it is observed")
	}
	if v := c.Now(); time.Duration(v-before) > time.Hour {
		t.Errorf("the clock went on by %v", time.Duration(v-before))
	}
}

// TestAClockThatIsAheadSlowsDown checks that the time catches up, and that versions still tell
// times.
func TestAClockThatIsAheadSlowsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c hlc.Clock
		start := time.Now()
		if !c.Observe(uint64(start.Add(time.Minute).UnixNano())) {
			t.Fatal("the version is refused")
		}
		first := c.Now()
		time.Sleep(10 * time.Second)
		if took := c.Since(first); took < 5*time.Second-time.Second/10 || took > 10*time.Second {
			t.Errorf("10 s seem to be %v", took)
		}
		time.Sleep(2 * time.Minute)
		if v := c.Now(); v != uint64(time.Now().UnixNano())&^1 {
			t.Errorf("the clock is still ahead by %v", time.Duration(v-uint64(time.Now().UnixNano())))
		}
	})
}
