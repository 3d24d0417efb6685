package view_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// traffic is what the members of a cluster have sent.
type traffic struct{ messages, bytes int }

// sentDuring returns the traffic of one process, and the mean of some others.
func sentDuring(leader *process, followers []*process, during func()) (one, mean traffic) {
	for _, p := range leader.w.all {
		p.sent, p.sentBytes = 0, 0
	}
	during()
	for _, p := range followers {
		mean.messages += p.sent
		mean.bytes += p.sentBytes
	}
	return traffic{leader.sent, leader.sentBytes}, traffic{mean.messages / len(followers), mean.bytes / len(followers)}
}

// TestCosts prints the traffic and the duration of each kind of change. The traffic of a follower
// must not grow with the cluster.
func TestCosts(t *testing.T) {
	for _, size := range []int{3, testenv.Size(20, 200)} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			w := newWorld(t, 0)
			ps := w.cluster(size)
			w.encodes = true
			leader, followers := ps[0], ps[1:]
			measure := func(name string, most int, change func()) {
				began := w.now
				one, mean := sentDuring(leader, followers, func() {
					change()
					w.run(2 * ms)
					w.reaches(5*term, func() bool { return areSettled(w.live()) })
				})
				var lapse time.Duration
				for _, p := range w.live() {
					lapse = max(lapse, p.lapse)
				}
				t.Logf("%-13s %6v; leader %+v, follower %+v; without a lease: %v", name, (w.now - began).Round(ms), one, mean, lapse)
				w.expect(areSettled(w.live()) && lapse == 0, "it ends with no lapse of a lease")
				w.expect(mean.messages <= most, fmt.Sprint("a follower sends at most ", most, " messages"))
			}
			join := func(addr string) {
				p := w.start(addr)
				p.input(p.node.Tick)
				w.settles(noTimer, w.live()...)
			}
			measure("idle", 26, func() { w.run(10 * term) })
			measure("join", 12, func() { join("new") })
			measure("leave", 24, func() {
				w.byAddr["new"].leave()
				w.reaches(noTimer, func() bool { return len(w.live()) == size })
			})
			join("new")
			measure("kill", 24, w.byAddr["new"].kill)
			join("new")
			w.run(term) // gossip must have seen it
			measure("silent loss", 30, w.byAddr["new"].vanish)
			join("new")
			followers = slices.DeleteFunc(w.live(), func(p *process) bool { return p == leader })
			measure("leader killed", 40, leader.kill)
		})
	}
}
