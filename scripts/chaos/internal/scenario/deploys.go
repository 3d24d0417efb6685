//go:build linux

package scenario

import (
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

const (
	// movedLoads is the largest number of loads per key that another node owns after a deploy.
	movedLoads = 0.02

	// handOverBytes is the size of all values in the scenario "handover".
	handOverBytes = 1 << 30
	handOverValue = 64 << 10
)

// deploys returns the scenarios in which nodes leave and join in order.
func deploys() []Scenario {
	return slices.Concat(
		withReplicas(Scenario{Name: "rolling", About: "a rolling restart of all members by SIGTERM: no failed Gets; at most 0.02 loads per cached key in total; p99 at most 2 × the baseline",
			steady: longSteady, run: rolling}),
		[]Scenario{
			{Name: "rolling-kept", About: "a rolling restart during writes, also in a group without an origin: no write rejected; no value lost",
				noOrigin: true, writes: 20, steady: longSteady, run: rollingKept},
			rollingRefused(),
			rollingDNS(),
			{Name: "rolling-memcached", About: "a rolling restart during writes, also by memcached's protocol, with a secret, replicas=2 and a group without an origin: no failed Gets; no write rejected; no value lost; no wrong reply to a command",
				nodes: 3, secret: true, replicas: 2, noOrigin: true, memcached: true, writes: 20, run: rollingMemcached},
			restartOfAll(),
		},
		withReplicas(Scenario{Name: "join", About: "one more member joins: no failed Gets; at most 0.02 loads per key that moved", run: join}),
		withReplicas(Scenario{Name: "scalein", About: "half of six members leave at once by SIGTERM: no failed Gets; at most 0.02 loads per key that moved",
			nodes: 6, run: scaleIn}),
		[]Scenario{
			autoscale(),
			{Name: "handover", About: "a member that holds nearly all of 1GiB leaves, and hands it off to two others: no failed Gets; p99 at most 2 × the baseline meanwhile; at most 0.02 loads per key; the throughput is reported in MB/s",
				nodes: 3, memory: "2GiB", size: handOverValue, keys: handOverBytes / handOverValue, weight: 100, steady: longSteady, run: handOver},
		},
	)
}

func rolling(r *Run) error {
	if err := r.restartEach(); err != nil {
		return err
	}
	r.runLoad()
	r.within("p99", r.sinceFault().P99, 2*r.result.Steady.P99)
	if err := r.requestAll(); err != nil {
		return err
	}
	r.atMost("loads per cached key", ratio(r.allLoads(), r.Keys), movedLoads)
	return nil
}

func rollingKept(r *Run) error {
	if err := rolling(r); err != nil {
		return err
	}
	r.none("values lost", r.lost())
	r.none("writes rejected", r.refused())
	return nil
}

func rollingMemcached(r *Run) error {
	if err := r.restartEach(); err != nil {
		return err
	}
	r.runLoad()
	r.none("values lost", r.lost())
	r.none("writes rejected", r.refused())
	return nil
}

// restartEach restarts all nodes, one after another. Before the next one leaves, all must agree.
func (r *Run) restartEach() error {
	for _, n := range r.cluster.Nodes() {
		if err := r.restartNode(n); err != nil {
			return err
		}
	}
	return nil
}

// restartNode lets a node leave and start again, and waits until all agree.
func (r *Run) restartNode(n *cluster.Node) error {
	r.fault("SIGTERM %s, which then starts again", n.Name)
	if err := n.Terminate(); err != nil {
		return err
	}
	if err := r.start(n); err != nil {
		return err
	}
	if err := r.awaitAgreement(); err != nil {
		return err
	}
	r.sleep(time.Second)
	return nil
}

func join(r *Run) error {
	newcomer := r.cluster.Add()
	r.fault("start %s", newcomer.Name)
	if err := r.start(newcomer); err != nil {
		return err
	}
	if err := r.settle(10 * time.Second); err != nil {
		return err
	}
	moved, err := r.ownedBy(newcomer)
	if err != nil {
		return err
	}
	return r.checkMoved(moved)
}

// checkMoved requests every key, and checks the loads of those that have another owner now.
func (r *Run) checkMoved(moved []int) error {
	if err := r.requestAll(); err != nil {
		return err
	}
	loads, _ := r.loads(moved)
	r.atMost(fmt.Sprintf("loads per moved key (%d keys)", len(moved)), ratio(loads, len(moved)), movedLoads)
	return nil
}

func scaleIn(r *Run) error {
	leaving := r.shuffledNodes()[:r.Nodes/2]
	moved, err := r.ownedBy(leaving...)
	if err != nil {
		return err
	}
	r.fault("SIGTERM %s", names(leaving))
	if err := cluster.Each(leaving, (*cluster.Node).Terminate); err != nil {
		return err
	}
	if err := r.settle(10 * time.Second); err != nil {
		return err
	}
	return r.checkMoved(moved)
}

func handOver(r *Run) error {
	leaving := r.cluster.Nodes()[0]
	moved, err := r.ownedBy(leaving)
	if err != nil {
		return err
	}
	r.fault("SIGTERM %s, which holds %d keys of %d bytes", leaving.Name, len(moved), handOverValue)
	began := r.timeline.Now()
	if err := leaving.Terminate(); err != nil {
		return err
	}
	ended := r.timeline.Now()
	r.note("MB/s", float64(len(moved))*handOverValue/1e6/(ended-began).Seconds())
	r.within("p99 during the handoff", r.timeline.Summary(began, ended).P99, 2*r.result.Steady.P99)
	if err := r.settle(10 * time.Second); err != nil {
		return err
	}
	return r.checkMoved(moved)
}
