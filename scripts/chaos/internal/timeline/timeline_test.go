package timeline_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

func TestSummaryCountsOutcomesAndMeasuresServedGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		line := timeline.Start(t.Output())
		time.Sleep(time.Hour)
		for i := range 100 {
			line.AddGet(time.Now().Add(-time.Duration(i+1)*time.Millisecond), timeline.Served)
		}
		for _, o := range []timeline.Outcome{timeline.Failed, timeline.Lost, timeline.Wrong} {
			line.AddGet(time.Now().Add(-time.Minute), o)
		}
		want := timeline.Summary{
			Gets: 103, Errors: 1, Wrong: 1, Lost: 1, P50: 51 * time.Millisecond, P99: 100 * time.Millisecond, Longest: 100 * time.Millisecond,
		}
		if got := line.Summary(0, time.Hour); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if got := line.Summary(time.Hour-time.Second, time.Hour); got.Gets != 100 {
			t.Errorf("%d Gets began in the last second, want 100", got.Gets)
		}
		if got := line.Summary(time.Hour, 2*time.Hour); got != (timeline.Summary{}) {
			t.Errorf("the summary of no Gets is %+v", got)
		}
	})
}

func TestSamplesAreThoseSinceATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		line := timeline.Start(t.Output())
		for range 3 {
			line.AddSample(timeline.Sample{Node: "a"})
			time.Sleep(time.Second)
		}
		for since, want := range map[time.Duration]int{0: 3, time.Second: 2, time.Minute: 0} {
			if got := len(line.Samples(since)); got != want {
				t.Errorf("%d samples since %v, want %d", got, since, want)
			}
		}
	})
}

func TestOnlyTheFirstComplaintsOfAKindArePrinted(t *testing.T) {
	var out strings.Builder
	line := timeline.Start(&out)
	for range 1000 {
		line.Complain("key %s failed", "a")
	}
	line.Complain("key %s is stale", "b")
	if n := strings.Count(out.String(), "key a failed\n"); n != 50 || !strings.HasSuffix(out.String(), "s key b is stale\n") {
		t.Errorf("%d complaints were printed: %q", n, out.String())
	}
}
