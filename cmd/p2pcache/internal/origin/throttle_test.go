package origin_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

func TestTheDelayGrowsWhileAServiceThrottles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle origin.Throttle
		for i, step := range []struct{ status, mostMillis int }{
			{200, 0}, {503, 50}, {429, 100}, {404, 50}, {200, 0},
			{503, 50}, {503, 100}, {503, 200}, {503, 400}, {503, 800}, {503, 1000}, {503, 1000},
		} {
			sent := time.Now()
			time.Sleep(time.Millisecond)
			for range 5 { // a burst counts once
				throttle.Note("/k", step.status, sent)
			}
			most := time.Duration(step.mostMillis) * time.Millisecond
			if wait := throttle.Wait("/k"); wait < most/2 || wait > most {
				t.Fatalf("step %d: waits %v, want %v to %v", i, wait, most/2, most)
			}
		}
		time.Sleep(time.Minute)
		if wait := throttle.Wait("/k"); wait != 0 {
			t.Errorf("waits %v after a minute without requests", wait)
		}
	})
}

func TestOneThrottledPathDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle origin.Throttle
		for _, path := range []string{"/a", "/a", "/a", "/b"} {
			throttle.Note(path, 503, time.Now())
			if wait := throttle.Wait("/other"); (wait > 0) != (path == "/b") {
				t.Errorf("after %s, another path waits %v", path, wait)
			}
		}
	})
}
