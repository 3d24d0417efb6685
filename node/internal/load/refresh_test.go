package load_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// refresh refreshes the key "a", and returns what the store has afterwards.
func (g *group) refresh(rate float64) string {
	a, _ := g.Store.Lookup("a")
	if g.NeedsRefresh(g.Store.Space.Hash("a"), "a", &a, func() float64 { return rate }) {
		g.Refresh(context.Background(), "a")
	}
	time.Sleep(10 * time.Millisecond)
	a, _ = g.Store.Lookup("a")
	return string(a.Data)
}

func TestRefreshAheadIsOnlyForHotValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.want(t, "a", "a1")
		time.Sleep(55 * time.Second)
		if cold, hot := g.refresh(1), g.refresh(meter.HotQPS); cold != "a1" || hot != "a2" {
			t.Errorf("%s while it is cold, and %s while it is hot", cold, hot)
		}
	})
}

func TestRefreshThatFailsIsRepeatedOnceASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.want(t, "a", "a1")
		time.Sleep(61 * time.Second)
		g.failed.Store(true)
		for range 250 {
			g.refresh(0)
		}
		if time.Sleep(time.Second); g.calls.Load() != 1+3 {
			t.Errorf("%d refreshes in 2.5 s", g.calls.Load()-1)
		}
	})
}

func TestReloadRunsOnceForAllCallersAndIsKeptOnlyOnRequest(t *testing.T) {
	for keep, stored := range map[bool]string{true: "a2", false: "a1"} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t)
			g.want(t, "a", "a1")
			old, _ := g.Store.Lookup("a")
			for range 2 {
				if r := g.Reload(t.Context(), []load.Unusable{{Key: "a", Version: old.Version, Keep: keep}})[0]; string(r.Data) != "a2" {
					t.Errorf("keep %v: %q, %v", keep, r.Data, r.Err)
				}
			}
			if a, _ := g.Store.Lookup("a"); string(a.Data) != stored {
				t.Errorf("keep %v: the store has %q", keep, a.Data)
			}
		})
	}
}
