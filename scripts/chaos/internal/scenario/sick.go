//go:build linux

package scenario

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

const (
	// sickRate is the number of writes a second. In 10s, 40 of them are above the 99th percentile.
	sickRate = 400
	// sickGrace is how long a sick member may delay any write: three terms of a lease.
	sickGrace = 3 * time.Second
	// joinTime is how long members may pass writes on to one that has joined. If the steady state
	// began earlier, these slower writes would raise the limit.
	joinTime = 5 * time.Second

	// A throttled member runs for throttledRun, and then stops for throttledStop. That is too short
	// for gossip to take it for dead.
	throttledRun, throttledStop = 100 * time.Millisecond, 900 * time.Millisecond
)

// sickMembers returns the scenario in which one member is sick, and must not delay the others.
func sickMembers() []Scenario {
	return []Scenario{{
		Name: "sick",
		About: "one of 6 members is stopped, killed, or runs a tenth of the time, in turn, while " +
			"the others write keys that it does not hold: no write rejected; after 3s, the p99 " +
			"of the writes is at most 2 × that before the fault",
		nodes: 6, quiet: true, steady: 10 * time.Second, run: sick,
	}}
}

// sickness is a way in which a node fails.
type sickness struct {
	name string
	// cause makes the node sick for a while. It leaves the node stopped or dead.
	cause func(r *Run, n *cluster.Node, length time.Duration)
}

var sicknesses = []sickness{
	{"stopped", func(r *Run, n *cluster.Node, length time.Duration) { n.Stop(); r.sleep(length) }},
	{"killed", func(r *Run, n *cluster.Node, length time.Duration) { n.Kill(); r.sleep(length) }},
	{"throttled", (*Run).throttle},
}

// sick lets five healthy nodes take 400 writes a second. The sixth is stopped, killed, or runs
// 100 ms of each second. Each case has its own p99 from before the fault.
func sick(r *Run) error {
	victim := r.randomNode()
	others := slices.DeleteFunc(r.cluster.Up(), func(n *cluster.Node) bool { return n == victim })
	// With one replica and no Gets, only its owner holds a key.
	keys, err := r.ownedAmong(r.coldKey(0), coldKeys, others...)
	if err != nil {
		return err
	}
	for _, s := range sicknesses {
		if err := r.writeBeside(victim, s, keys); err != nil {
			return err
		}
		victim.Kill()
		if err := r.start(victim); err != nil {
			return err
		}
		if err := r.awaitAgreement(); err != nil {
			return err
		}
	}
	return nil
}

// writeBeside writes some keys through all other nodes, before and while the victim is sick. Each
// sickness is compared with the time just before it, because the speed of a shared machine drifts.
func (r *Run) writeBeside(victim *cluster.Node, s sickness, keys []int) error {
	victim.Exclude()
	r.sleep(joinTime)
	refused := r.load.Refused()
	ctx, stop := context.WithCancel(r.ctx)
	var writes sync.WaitGroup
	writes.Go(func() { r.load.SetAtRate(ctx, sickRate, keys) })
	r.sleep(warmUp)
	began := r.timeline.Event("measuring the baseline")
	r.sleep(r.Steady)
	sickAt := r.timeline.Now()
	r.fault("%s is %s", victim.Name, s.name)
	s.cause(r, victim, sickGrace+r.Duration)
	stop()
	writes.Wait()

	before := r.timeline.Summary(began, sickAt)
	after := r.timeline.Summary(sickAt+sickGrace, r.timeline.Now())
	if before.Gets == 0 || after.Gets == 0 {
		return fmt.Errorf("%s: there were no writes to compare", s.name)
	}
	r.result.Steady = before
	r.none(s.name+": writes rejected", int(r.load.Refused()-refused))
	r.within(fmt.Sprintf("%s: p99 of %d writes", s.name, after.Gets), after.P99, 2*before.P99)
	return nil
}

// throttle lets a node run a tenth of the time.
func (r *Run) throttle(n *cluster.Node, length time.Duration) {
	resume := n.Pause()
	for end := time.Now().Add(length); time.Now().Before(end) && r.ctx.Err() == nil; {
		r.sleep(throttledStop)
		resume()
		r.sleep(throttledRun)
		resume = n.Pause()
	}
}
