//go:build linux

package scenario

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

const (
	// quorumGrace is how long calls may wait or fail on either side after a partition has begun.
	quorumGrace = 10 * time.Second
	// healLimit is the time within which the nodes must be one cluster again.
	healLimit = 30 * time.Second
	// probedKeys is how many cold keys a side of a partition is probed with.
	probedKeys = 20
)

// quorums returns the scenario in which a minority must not serve its entries.
func quorums() []Scenario {
	return []Scenario{{
		Name: "quorum",
		About: "2 of 5 members are cut off, and then 2 in one direction, while all are read and written: " +
			"no failed Gets; no stale read; after 10s the majority writes and loads a key once, and the minority rejects writes and caches nothing",
		machines: true, writes: 40, written: 100, share: 50, after: 3 * time.Second, run: loseQuorum,
		prepare: requireMajority,
	}}
}

func requireMajority(r *Run) error {
	if r.Nodes != defaultNodes {
		return fmt.Errorf("this scenario needs %d members, got %d", defaultNodes, r.Nodes)
	}
	return nil
}

func loseQuorum(r *Run) error {
	if err := r.cutOffMinority("both ways", 0, eachLink); err != nil {
		return err
	}
	return r.cutOffMinority("one way", 3*probedKeys, eachLinkFrom)
}

// linkWalk calls do for links between some nodes and others.
type linkWalk func(some, others []*cluster.Node, do func(from, to int) error) error

// eachLinkFrom is eachLink for one direction.
func eachLinkFrom(some, others []*cluster.Node, do func(from, to int) error) error {
	var errs []error
	for _, a := range some {
		for _, b := range others {
			errs = append(errs, do(a.Machine(), b.Machine()))
		}
	}
	return errors.Join(errs...)
}

// cutOffMinority probes both sides of a partition, and all nodes after it. It uses 3*probedKeys
// cold keys from firstKey on.
func (r *Run) cutOffMinority(how string, firstKey int, links linkWalk) error {
	nodes := r.shuffledNodes()
	minority, majority := nodes[:2], nodes[2:]
	r.fault("%s cut off %s", names(minority), how)
	if err := links(minority, majority, r.net.Cut); err != nil {
		return err
	}
	r.sleep(quorumGrace)
	r.checkServes(how+": majority", majority, firstKey)
	r.checkLacksQuorum(how+": minority", minority, firstKey+probedKeys)
	r.runLoad()

	r.fault("end of the partition")
	if err := links(minority, majority, r.net.Mend); err != nil {
		return err
	}
	if err := r.agree(healLimit); err != nil {
		return err
	}
	if err := r.cluster.AwaitSafety(r.ctx, majority[0], healLimit); err != nil {
		return err
	}
	r.checkServes(how+": afterwards", nodes, firstKey+2*probedKeys)
	r.runLoad()
	return nil
}

func (r *Run) checkServes(who string, nodes []*cluster.Node, firstKey int) {
	r.atMost(who+": loads per key", ratio(r.probeLoads(nodes, firstKey), probedKeys), 1)
	errs := slices.DeleteFunc(r.probeWrites(nodes, firstKey), func(err error) bool { return err == nil })
	for _, err := range errs {
		r.timeline.Complain("%v", err)
	}
	r.none(who+": writes rejected", len(errs))
}

func (r *Run) checkLacksQuorum(who string, nodes []*cluster.Node, firstKey int) {
	r.none(who+": Gets without a load", probedKeys*len(nodes)-r.probeLoads(nodes, firstKey))
	r.none(who+": writes without the no-quorum error", len(slices.DeleteFunc(r.probeWrites(nodes, firstKey), load.IsNoQuorum)))
}

// probeLoads gets some cold keys from each of some nodes, and returns how often they were loaded.
func (r *Run) probeLoads(nodes []*cluster.Node, firstKey int) (loads int) {
	for i := range probedKeys {
		key := r.coldKey(firstKey + i)
		for _, n := range nodes {
			_ = r.load.Get(r.ctx, r.target(n), key) // is recorded
		}
		loads += r.origin.Loads(key)
	}
	return loads
}

// probeWrites sets and invalidates some cold keys through nodes in turn, and returns all results.
func (r *Run) probeWrites(nodes []*cluster.Node, firstKey int) (results []error) {
	for i := range probedKeys {
		key := r.coldKey(firstKey + i)
		url := nodes[i%len(nodes)].GroupURL(group) + oracle.Key(key)
		results = append(results, r.put(url, r.values.Value(key, r.values.Newest(key))), r.remove(url))
	}
	return results
}
