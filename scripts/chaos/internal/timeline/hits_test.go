package timeline_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

func TestALookupCountsInTheWindowInWhichItBegan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		line, start := timeline.Start(t.Output()), time.Now()
		time.Sleep(time.Hour)
		for ms, hit := range map[time.Duration]bool{999: false, 1000: true, 1999: true, 2000: true, 2500: false, 4000: true, 5200: false} {
			line.AddLookup(start.Add(ms*time.Millisecond), true, !hit)
		}
		got := line.HitRatios(time.Second, 5500*time.Millisecond)
		if want := []float64{1, 0.5, 0, 1}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestAnAnswerCountsInTheWindowInWhichItEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		line, early := timeline.Start(t.Output()), time.Now()
		time.Sleep(time.Second)
		began := time.Now()
		line.AddLookup(early, true, false)
		line.AddLookup(began, true, false)
		time.Sleep(time.Second)
		line.AddLookup(began, true, false)
		line.AddLookup(began, true, true)
		line.AddLookup(began, false, true)
		time.Sleep(time.Second)
		line.AddLookup(began, true, true)
		all, loaded := line.Answers(time.Second, 2)
		if !slices.Equal(all, []int{1, 2}) || !slices.Equal(loaded, []int{0, 1}) {
			t.Errorf("got %v and %v, want [1 2] and [0 1]", all, loaded)
		}
	})
}

func TestTheHitRatioIsBackOnceItStaysHigh(t *testing.T) {
	for _, c := range []struct {
		name   string
		ratios []float64
		want   time.Duration
	}{
		{"always high", []float64{1, 0.99, 1}, 0},
		{"rises", []float64{0, 0.98, 0.99, 1}, 2 * time.Second},
		{"falls again", []float64{0.5, 1, 1, 0.5, 1}, 4 * time.Second},
		{"low in the end", []float64{1, 1, 0.5}, 3 * time.Second},
	} {
		if got := timeline.Recovery(c.ratios, 0.99); got != c.want {
			t.Errorf("%s: back after %v, want %v", c.name, got, c.want)
		}
	}
}
