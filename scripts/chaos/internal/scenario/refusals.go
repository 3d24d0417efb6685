//go:build linux

package scenario

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

const (
	minRefusal = 500 * time.Millisecond
	maxRefusal = 3 * time.Second

	// refusalGap separates two faults. Otherwise they would add up to one that is longer than
	// maxRefusal, and that gets a member excluded.
	refusalGap = time.Second

	// fewReloads is how many keys may be loaded again when all are read after the deploy.
	fewReloads = 10
)

// refusals are the ways in which a port fails, as rules for nft(8).
var refusals = []struct{ verb, rule string }{
	{"refuse", "tcp flags syn reject"},
	{"reset", "reject with tcp reset"},
}

// rollingRefused returns the scenario in which sidecars restart, or firewalls are reloaded, during
// a deploy. UDP and the clients' requests still arrive, so no member counts as failed.
func rollingRefused() Scenario {
	return Scenario{
		Name: "rolling-refused",
		About: "a rolling restart during writes, also in a group without an origin, while ports refuse or reset the members' " +
			"connections for up to 3s at random times: no value lost; no stale read; no failed Gets, except of that group " +
			"during a fault; afterwards, reading all keys reloads at most 10",
		nodes: 3, machines: true, noOrigin: true, writes: 20, rounds: 2, after: 3 * time.Second, run: restartWithRefusals,
	}
}

func restartWithRefusals(r *Run) error {
	nodes := r.cluster.Nodes()
	for range r.Rounds {
		for i, n := range nodes {
			stop := func() error {
				r.fault("SIGTERM %s, which then starts again", n.Name)
				return n.Terminate()
			}
			others := slices.Concat(nodes[:i], nodes[i+1:]) // any one of them would take all entries
			if err := r.duringRefusal(others, stop); err != nil {
				return err
			}
			if err := r.duringRefusal([]*cluster.Node{r.randomNode()}, func() error { return r.start(n) }); err != nil {
				return err
			}
			if err := r.awaitAgreement(); err != nil {
				return err
			}
		}
	}
	r.runLoad()
	before := r.allLoads()
	if err := r.requestAll(); err != nil {
		return err
	}
	r.atMost("reloads after the deploy", float64(r.allLoads()-before), fewReloads)
	r.none("values lost", r.lost())
	r.note("writes rejected", float64(r.refused()))
	return nil
}

// duringRefusal makes the TCP ports of some nodes fail for a random time, and begins a step at a
// random moment of that. It returns when both have ended.
func (r *Run) duringRefusal(nodes []*cluster.Node, step func() error) error {
	how := refusals[r.random.IntN(len(refusals))]
	length := minRefusal + time.Duration(r.random.Int64N(int64(maxRefusal-minRefusal)))
	delay := time.Duration(r.random.Int64N(int64(length / 2)))
	filter := func(rules ...string) error {
		return cluster.Each(nodes, func(n *cluster.Node) error { return r.net.Filter(n.Machine(), rules...) })
	}

	r.fault("the ports of %s %s connections for %v", names(nodes), how.verb, length.Round(time.Millisecond))
	r.noOrigin.ExcuseFailures(time.Now().Add(length + recoveryLimit))
	if err := filter(fmt.Sprintf("ip saddr != %v tcp dport { 9999, 7946 } %s", r.net.Driver(), how.rule)); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() {
		r.sleep(length)
		err := filter()
		r.sleep(refusalGap)
		ended <- err
	}()
	r.sleep(delay)
	return errors.Join(step(), <-ended)
}
