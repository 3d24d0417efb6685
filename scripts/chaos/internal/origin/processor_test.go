package origin_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestLoadsBeyondTheCoresSlowAllLoadsDown(t *testing.T) {
	for loads, want := range map[int]time.Duration{1: time.Second, 2: time.Second, 3: 1500 * time.Millisecond, 10: 5 * time.Second} {
		o, _, _ := start(t)
		synctest.Test(t, func(t *testing.T) {
			o.ShareCores(2, time.Second)
			began, ended := time.Now(), make(chan time.Duration)
			for range loads {
				go func() {
					serve(t.Context(), o)
					ended <- time.Since(began).Round(time.Millisecond)
				}()
			}
			for range loads {
				if took := <-ended; took != want {
					t.Errorf("one of %d loads took %v, want %v", loads, took, want)
				}
			}
		})
	}
}

func TestAnAbandonedLoadKeepsItsShareOfTheCoresUntilItEnds(t *testing.T) {
	o, _, _ := start(t)
	synctest.Test(t, func(t *testing.T) {
		o.ShareCores(1, time.Second)
		ctx, abandon := context.WithCancel(t.Context())
		go serve(ctx, o)
		time.Sleep(500 * time.Millisecond)
		abandon()
		began := time.Now()
		serve(t.Context(), o)
		if took := time.Since(began).Round(time.Millisecond); took != 1500*time.Millisecond {
			t.Errorf("the next load took %v, want 1s at half speed and 500ms at full speed", took)
		}
	})
}
