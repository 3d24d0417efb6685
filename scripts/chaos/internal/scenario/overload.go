//go:build linux

package scenario

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// The origin serves a fifth of the Gets.
	overloadCores    = 4
	overloadWork     = 40 * time.Millisecond
	overloadCapacity = int(overloadCores * timeline.HitWindow / overloadWork) // loads in a window
	overloadRate     = 5 * int(overloadCores*time.Second/overloadWork)

	// leastAnswers is how many Gets must be answered in time in each window.
	leastAnswers = overloadCapacity * 80 / 100

	// patience is how long callers wait.
	patience = time.Second

	// goodLoads is how many loads at a time the origin answers in good time, which is 120ms. The
	// nodes divide them among themselves, as the doc comment of GroupConfig.MaxLoads advises. The
	// first window lacks up to as many answers, because these loads still run at its end.
	goodLoads = 12

	// refillLimit is twice the time that the origin needs to load each key once.
	refillLimit = 2 * sweptKeys * overloadWork / overloadCores
	// sweepWindows is the number of windows in which each key is asked for once.
	sweepWindows = int(sweptKeys * time.Second / time.Duration(overloadRate) / timeline.HitWindow)
)

// overloads returns the scenarios in which the origin is asked for more than it serves.
func overloads() []Scenario {
	return []Scenario{
		{Name: "overload", About: "a warm cache is purged, the origin serves a fifth of the Gets and slows down with each load, and callers wait 1s: goodput stays at 80% of the origin's capacity in each second; the hit ratio recovers within 40s",
			nodes: 3, originLoads: goodLoads, keys: sweptKeys, rate: overloadRate, sweep: true, patience: patience, run: overload},
	}
}

// overload purges the 2,000 keys of 3 nodes with max-loads=4. They get 500 Gets a second from
// callers that wait 1 s. The origin shares its time among all loads, serves 100 a second, and
// finishes a load even if its client has gone.
func overload(r *Run) error {
	r.origin.ShareCores(overloadCores, overloadWork)
	r.fault("purge, with max-loads=%d", r.MaxLoads)
	if err := r.purge(); err != nil {
		return err
	}
	purged := r.timeline.Now()
	r.awaitRefill(purged)
	ratios := r.finalHitRatios(purged)
	r.checkAnswers(purged, ratios)
	r.checkHitRatios(ratios, refillLimit)
	r.note("loads per key", ratio(r.allLoads(), r.Keys))
	r.note("max concurrent loads", float64(r.origin.MaxRunning()))
	gets := r.sinceFault()
	r.note("Gets that timed out", float64(gets.TimedOut))
	r.note("Gets rejected", float64(gets.Refused))
	r.note("p50 rejection latency (ms)", gets.RefusedP50.Seconds()*1000)
	r.note("p99 rejection latency (ms)", gets.RefusedP99.Seconds()*1000)
	return nil
}

// purge removes all keys of the group that has an origin.
func (r *Run) purge() error {
	url := strings.TrimSuffix(r.randomNode().GroupURL(group), "/")
	status, text, err := r.request(http.MethodDelete, url, nil, nil)
	if err == nil && status != http.StatusNoContent {
		err = fmt.Errorf("DELETE %s: status %d: %s", url, status, text)
	}
	return err
}

// awaitRefill lets the load run until the cache is full again, or until it is too late for that.
func (r *Run) awaitRefill(purged time.Duration) {
	end := purged + refillLimit + time.Duration(sweepWindows)*timeline.HitWindow
	for r.ctx.Err() == nil && r.timeline.Now() < end {
		r.sleep(timeline.HitWindow)
		// Of later Gets, only the fast ones are recorded yet.
		if isRefilled(r.timeline.HitRatios(purged, r.timeline.Now()-patience)) {
			return
		}
	}
}

// isRefilled reports whether the hit ratio was high while each key was last asked for.
func isRefilled(ratios []float64) bool {
	return len(ratios) >= sweepWindows && slices.Min(ratios[len(ratios)-sweepWindows:]) >= recoveredRatio
}

// checkAnswers checks the answers in each window since the purge. Hits soon exceed the limit by
// themselves, so it also notes the answers that needed a load. Those count only until the first
// window in which the origin could have served all misses.
func (r *Run) checkAnswers(purged time.Duration, ratios []float64) {
	all, loaded := r.timeline.Answers(purged, len(ratios))
	r.timeline.Event("timely responses per %v: %v", timeline.HitWindow, all)
	r.timeline.Event("of which cache misses: %v", loaded)
	var short time.Duration
	for _, answers := range all {
		if answers < leastAnswers {
			short += timeline.HitWindow
		}
	}
	r.within(fmt.Sprintf("time below %d responses per second", leastAnswers), short, 0)

	isServable := func(hits float64) bool { return (1-hits)*float64(overloadRate) <= float64(overloadCapacity) }
	if end := slices.IndexFunc(ratios, isServable); end >= 0 {
		loaded = loaded[:end]
	}
	r.never("the origin was not overloaded", len(loaded) == 0)
	if len(loaded) > 0 {
		r.note("overload duration (s)", float64(len(loaded))*timeline.HitWindow.Seconds())
		r.note("responses in the worst second", float64(slices.Min(all)))
		r.note("misses served in the worst second of overload", float64(slices.Min(loaded)))
	}
}
