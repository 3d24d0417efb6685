//go:build linux

package scenario

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// The origin serves 320 loads a second. That is less than the default rate of Gets, so a
	// cluster that has lost its cache overloads it.
	originCapacity = 8
	originService  = 25 * time.Millisecond

	// sweptKeys is the number of cached keys. At the default rate, each is asked for every 4.4s.
	sweptKeys = 2000

	// Limits of the length of a pause of all nodes.
	minPauseOfAll, maxPauseOfAll = 3 * time.Second, 8 * time.Second
	// resumeSpread is the time in which they continue, one after another, as on a busy machine.
	// If all continue in the same instant, none has to wait for another, which hides faults. It is
	// well below the 1.5 s after which a Get gives up on an owner.
	resumeSpread = 500 * time.Millisecond

	// starveTime is how long nodes are stopped and continued.
	starveTime = 10 * time.Second
	// Limits of the length of each stop in that time, and of the time between two stops of a node.
	minStarved, maxStarved = 100 * time.Millisecond, 2 * time.Second
	// loadGrace is the time after the last stop in which loads do not count yet.
	loadGrace = time.Second
	// recoveryLimit is the time after the last stop within which the hit ratio must be back.
	recoveryLimit = 5 * time.Second
	// recoveredRatio is the hit ratio that counts as back. That of the steady state is 1.
	recoveredRatio = 0.99
)

// pauses returns the scenarios in which all nodes stop for a while. Written keys are not among the
// counted ones, so no load that a write explains is counted.
func pauses() []Scenario {
	return []Scenario{
		{Name: "pause-all", About: "SIGSTOP of all 12 members for 3 to 8s while Gets pile up, with a warm cache and an origin of limited capacity: no failed Gets; at most 0.05 loads per cached key",
			nodes: 12, keys: sweptKeys, sweep: true, writes: 20, after: 20 * time.Second, run: pauseAll},
		{Name: "starve", About: "with a warm cache and an origin of limited capacity, each of 12 members pauses repeatedly for up to 2s, for 10s: no failed Gets; the hit ratio recovers within 5s; at most 0.1 loads per cached key from 1s after the end; a group without an origin loses no value and no acknowledged write",
			nodes: 12, keys: sweptKeys, sweep: true, writes: 20, after: 20 * time.Second, noOrigin: true, rewritten: true, run: starve},
	}
}

func (r *Run) limitOrigin() {
	r.origin.SetCapacity(originCapacity)
	r.origin.SetDelay(originService)
}

// pauseAll lets the load go on during the pause, so that the nodes continue with a backlog of Gets.
//
// The nodes continue one after another within 500 ms. They hold 2,000 keys, which are asked for in
// turn. The origin serves 320 loads a second.
func pauseAll(r *Run) error {
	pause := randomDuration(r.random, minPauseOfAll, maxPauseOfAll)
	r.limitOrigin()
	r.fault("SIGSTOP of all members for %v", pause.Round(time.Millisecond))
	var resumes []func()
	for _, n := range r.shuffledNodes() {
		resumes = append(resumes, n.Pause())
	}
	r.sleep(pause)
	r.fault("SIGCONT of all members")
	for _, resume := range resumes {
		resume()
		r.sleep(resumeSpread / time.Duration(len(resumes)))
	}
	ended := r.timeline.Now()
	if err := r.settle(15 * time.Second); err != nil {
		return err
	}
	r.finalHitRatios(ended)
	r.allServed()
	r.atMost("loads per cached key", ratio(r.allLoads(), r.Keys), 0.05)
	return nil
}

// starve stops each node again and again, with the keys and the origin of pauseAll. Gets of the
// group without an origin may fail until 5 s after the last stop.
func starve(r *Run) error {
	r.limitOrigin()
	r.fault("members pause and resume at random for %v", starveTime)
	// Without an origin, a value is out of reach while its owner is away.
	r.noOrigin.ExcuseFailures(time.Now().Add(starveTime + recoveryLimit))
	confirmed := 0
	var writes sync.WaitGroup
	defer writes.Wait()
	writes.Go(func() { confirmed = r.noOrigin.Rewrite(r.ctx, starveTime) })
	r.stopAtRandom()
	ended := r.timeline.Event("all members run again")
	r.sleep(loadGrace)
	early := r.allLoads()
	if err := r.agree(15*time.Second - loadGrace); err != nil {
		return err
	}
	r.checkRecovery(ended)
	writes.Wait()
	r.checkKept(confirmed)
	r.allServed()
	r.atMost("later loads per cached key", ratio(r.allLoads()-early, r.Keys), 0.1)
	r.note("earlier loads per cached key", ratio(early, r.Keys))
	return nil
}

// plannedStop is a time in which a node is stopped. It counts from the start of the fault.
type plannedStop struct{ from, to time.Duration }

// planStops returns the stops of one node, which take about half of starveTime.
func planStops(random *rand.Rand) (plan []plannedStop) {
	draw := func() time.Duration { return randomDuration(random, minStarved, maxStarved) }
	for from := draw(); from < starveTime; {
		to := min(from+draw(), starveTime)
		plan = append(plan, plannedStop{from, to})
		from = to + draw()
	}
	return plan
}

// stopAtRandom stops and continues each node independently of the others, for starveTime.
func (r *Run) stopAtRandom() {
	plans := map[*cluster.Node][]plannedStop{}
	for _, n := range r.cluster.Nodes() {
		plans[n] = planStops(r.random)
	}
	_ = cluster.Each(r.cluster.Nodes(), func(n *cluster.Node) error {
		for _, stop := range plans[n] {
			r.sleepUntil(r.faultAt + stop.from)
			n.Stop()
			r.sleepUntil(r.faultAt + stop.to)
			n.Continue()
		}
		return nil
	})
	r.sleepUntil(r.faultAt + starveTime)
}

// sleepUntil waits until a time on the timeline, or until the run ends.
func (r *Run) sleepUntil(at time.Duration) { r.sleep(at - r.timeline.Now()) }

// checkRecovery lets the load run and stops it. It checks how long after the end of a fault the
// hit ratio was back.
func (r *Run) checkRecovery(ended time.Duration) {
	// In a shorter time, a hit ratio that never comes back would be within the limit.
	r.sleepUntil(ended + max(r.Duration, recoveryLimit+timeline.HitWindow))
	r.checkHitRatios(r.finalHitRatios(ended), recoveryLimit)
}

// checkHitRatios checks how long it took until the hit ratio stayed high.
func (r *Run) checkHitRatios(ratios []float64, limit time.Duration) {
	name := "hit ratio recovery"
	if len(ratios) == 0 || ratios[len(ratios)-1] < recoveredRatio {
		name += " (not recovered)"
	}
	r.within(name, timeline.Recovery(ratios, recoveredRatio), limit)
}

// finalHitRatios stops the load, and prints and returns the hit ratios since the end of a fault.
func (r *Run) finalHitRatios(ended time.Duration) []float64 {
	stopped := r.timeline.Now()
	r.load.Stop() // or the slowest Gets would not be recorded yet
	ratios := r.timeline.HitRatios(ended, stopped)
	r.timeline.Event("hit ratio of each %v since the end: %.2f", timeline.HitWindow, ratios)
	return ratios
}

// checkKept checks the group without an origin. confirmed is the result of its Rewrite.
func (r *Run) checkKept(confirmed int) {
	r.none(fmt.Sprintf("values lost of %d", noOriginKeys), r.lostAmong(0, noOriginKeys))
	r.none(fmt.Sprintf("last writes lost of %d", r.scenario.written), r.lostAmong(noOriginKeys, r.scenario.written))
	r.never("no write was acknowledged", confirmed == 0)
	r.note("keys whose writes were all acknowledged", float64(confirmed))
}
