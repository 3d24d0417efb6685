//go:build linux

package scenario

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

const (
	// readdressLimit is the time within which a node must be ready at its new address.
	readdressLimit = 15 * time.Second
	// noUDPLimit is the time within which nodes must find each other without UDP.
	noUDPLimit = 10 * time.Second
	// unreachableGrace is how long a node that cannot be reached may disturb the others.
	unreachableGrace = 5 * time.Second
)

// listenOnAll returns the flags of a node that listens on all addresses of its machine, and tells
// the others one of them. If that is empty, the node chooses it.
func listenOnAll(advertise string) []string {
	return []string{"--listen", "0.0.0.0:9999", "--gossip", "0.0.0.0:7946", "--advertise", advertise}
}

// networkFaults returns the scenarios that break the network between the nodes.
func networkFaults() []Scenario {
	all := []Scenario{
		{Name: "partition10", About: "3 members are cut off from 2 for 10s, during writes: no failed Gets; no stale read; the majority writes the minority's keys within 5s; the ring converges within 15s of the end; from then on at most 1.05 loads per key",
			machines: true, writes: 20, run: func(r *Run) error { return partition(r, 10*time.Second) }},
		{Name: "partition60", About: "3 members are cut off from 2 for 60s, with the requirements of partition10",
			machines: true, writes: 20, run: func(r *Run) error { return partition(r, 60*time.Second) }},
		{Name: "oneway", About: "packets from one member to another are dropped for 20s: no failed Gets; no member leaves", machines: true, run: oneWay},
		{Name: "gossip5", About: "5% of the gossip packets are dropped for 30s: no failed Gets; no member leaves",
			machines: true, run: func(r *Run) error { return gossipLoss(r, 5) }},
		{Name: "gossip30", About: "30% of the gossip packets are dropped for 30s: no failed Gets",
			machines: true, run: func(r *Run) error { return gossipLoss(r, 30) }},
		{Name: "noudp", About: "all members start in a network without UDP: no failed Gets; one ring within 10s, which does not change; one load of a key; a warning names UDP",
			nodes: 3, machines: true, run: noUDP},
		{Name: "readdress", About: "a member's machine gets another address: the member restarts in place, and is ready again within 15s; no failed Gets; all members are one ring",
			nodes: 3, machines: true, writes: 20, flags: listenOnAll(""), run: readdress},
	}
	for _, f := range []firewall{
		{"unreachable", "where nothing answers", []string{"drop"}, false},
		{"unreachable-silent", "where connections are accepted and never answered", []string{"tcp flags psh drop", "meta l4proto udp drop"}, false},
		{"unreachable-gossip", "where only HTTP gets through", []string{"th dport 7946 drop"}, true},
		{"unreachable-http", "where only gossip gets through", []string{"tcp dport 9999 drop"}, false},
	} {
		ring := "it never enters the ring"
		if f.httpPasses {
			ring = "it enters the ring once, because views use HTTP"
		}
		all = append(all, Scenario{
			Name: f.name, About: fmt.Sprintf("a member joins with an address %s: no failed Gets; no value lost; %s; after 5s the others' loads, writes and p99 are as before; two members log the cause", f.where, ring),
			nodes: 3, machines: true, noOrigin: true, writes: 20, steady: longSteady, run: func(r *Run) error { return unreachable(r, f) },
		})
	}
	return all
}

// partition has no limit of the loads while it lasts, because the minority reads through.
func partition(r *Run, length time.Duration) error {
	nodes := r.shuffledNodes()
	minority := nodes[:len(nodes)*2/5]
	majority := nodes[len(minority):]
	cold, err := r.coldKeysOf(minority...)
	if err != nil {
		return err
	}
	r.fault("%s cut off for %v", names(minority), length)
	if err := eachLink(minority, majority, r.net.Cut); err != nil {
		return err
	}
	cutAt := r.timeline.Now()
	if err := r.checkKeysWork(majority, cold, cutAt, silentLimit); err != nil {
		return err
	}
	r.sleepUntil(cutAt + length)
	r.fault("end of the partition")
	if err := eachLink(minority, majority, r.net.Mend); err != nil {
		return err
	}
	if err := r.agree(15 * time.Second); err != nil {
		return err
	}
	r.note("loads until the ring converged", float64(r.allLoads()))
	r.origin.ResetLoads()
	r.runLoad()
	r.checkLoadsPerLoadedKey(1.05)
	return nil
}

// eachLink calls do for all links between some nodes and others, in both directions.
func eachLink(some, others []*cluster.Node, do func(from, to int) error) error {
	var errs []error
	for _, a := range some {
		for _, b := range others {
			errs = append(errs, do(a.Machine(), b.Machine()), do(b.Machine(), a.Machine()))
		}
	}
	return errors.Join(errs...)
}

// checkLoadsPerLoadedKey ignores keys that were not loaded.
func (r *Run) checkLoadsPerLoadedKey(limit float64) {
	loaded := 0
	for key := range r.Keys {
		if r.origin.Loads(key) > 0 {
			loaded++
		}
	}
	r.atMost(fmt.Sprintf("loads per key (%d keys loaded)", loaded), ratio(r.allLoads(), loaded), limit)
}

func oneWay(r *Run) error {
	if err := r.loseOneWay(20 * time.Second); err != nil {
		return err
	}
	r.checkNoneLeft()
	return r.settle(15 * time.Second)
}

// loseOneWay loses what one node sends to another for a while.
func (r *Run) loseOneWay(length time.Duration) error {
	nodes := r.shuffledNodes()
	from, to := nodes[0], nodes[1]
	r.fault("packets from %s to %s are dropped for %v", from.Name, to.Name, length.Round(time.Millisecond))
	if err := r.net.Cut(from.Machine(), to.Machine()); err != nil {
		return err
	}
	r.sleep(length)
	return r.net.Mend(from.Machine(), to.Machine())
}

// checkNoneLeft checks that each node has known all members since the fault.
func (r *Run) checkNoneLeft() {
	left := 0
	for _, s := range r.timeline.Samples(r.faultAt) {
		left = max(left, r.Nodes-s.Members)
	}
	r.none("members that left", left)
}

// filterAll sets the firewall rules of all nodes.
func (r *Run) filterAll(rules ...string) error {
	return cluster.Each(r.cluster.Nodes(), func(n *cluster.Node) error { return r.net.Filter(n.Machine(), rules...) })
}

func gossipLoss(r *Run, percent int) error {
	r.fault("%d%% of the gossip packets are dropped", percent)
	if err := r.filterAll(fmt.Sprintf("th dport 7946 numgen random mod 100 < %d drop", percent)); err != nil {
		return err
	}
	r.sleep(30 * time.Second)
	if percent <= 5 {
		r.checkNoneLeft()
	}
	r.fault("end of the packet loss")
	if err := r.filterAll(); err != nil {
		return err
	}
	return r.settle(15 * time.Second)
}

func noUDP(r *Run) error {
	nodes := r.cluster.Nodes()
	r.fault("kill -9 of all members, which then start again without UDP")
	r.killAll()
	if err := r.filterAll("meta l4proto udp drop"); err != nil {
		return err
	}
	began := time.Now()
	if err := r.start(nodes...); err != nil {
		return err
	}
	if err := r.agree(noUDPLimit - time.Since(began)); err != nil {
		return err
	}
	r.sleep(noUDPLimit - time.Since(began))
	r.runLoadWithStableRing(nodes)
	most := 0
	for i := range coldKeys / 10 {
		for _, n := range nodes {
			_ = r.load.Get(r.ctx, r.target(n), r.coldKey(i)) // is recorded
		}
		most = max(most, r.origin.Loads(r.coldKey(i)))
	}
	r.atMost("max loads of one key", float64(most), 1)
	r.mustLog("a member", nodes, `"level":"warn"`, "UDP")
	return nil
}

func readdress(r *Run) error {
	victim := r.randomNode()
	r.fault("%s gets another address", victim.Name)
	victim.Exclude()
	if err := r.net.SetIPs(victim.Machine(), r.net.IP(r.Nodes)); err != nil {
		return err
	}
	victim.Move(r.Nodes)
	victim.Probe = "/readyz?strict"
	ctx, cancel := context.WithTimeout(r.ctx, readdressLimit)
	defer cancel()
	for victim.Logged("restarting this member") == 0 && ctx.Err() == nil { // until then, its probe may pass
		r.sleep(100 * time.Millisecond)
	}
	if err := victim.AwaitProbe(ctx); err != nil {
		return fmt.Errorf("%s at its new address: %w", victim.Name, err)
	}
	r.mustLog("the member", []*cluster.Node{victim}, "restarting this member")
	if err := r.agree(10 * time.Second); err != nil {
		return err
	}
	r.runLoadWithStableRing(r.cluster.Up())
	return nil
}

// firewall is a firewall in front of the address that a node tells the others.
type firewall struct {
	name, where string   // of the scenario
	rules       []string // for packets to this address
	httpPasses  bool
}

func unreachable(r *Run, f firewall) error {
	healthy, stray := r.cluster.Up(), r.cluster.Add()
	addr := r.net.IP(maxNodes) // no other node has it
	var rules []string
	for _, rule := range f.rules {
		rules = append(rules, fmt.Sprintf("ip daddr %v %s", addr, rule))
	}
	setIPs := r.net.SetIPs(stray.Machine(), r.net.IP(stray.Machine()), addr)
	if err := errors.Join(setIPs, r.net.Filter(stray.Machine(), rules...)); err != nil {
		return err
	}
	stray.Flags = listenOnAll(addr.String())
	before := logged(healthy, ringChanged)
	r.fault("start %s with the address %v, %s", stray.Name, addr, f.where)
	if _, err := stray.Launch(); err != nil { // and do not wait, as it may never be ready
		return err
	}
	r.sleep(unreachableGrace)
	r.checkSteady()
	unreached, changes := stray.HTTPAddr(), 0
	if f.httpPasses {
		unreached, changes = stray.GossipAddr(), len(healthy)
	}
	r.atMost("ring changes", float64(logged(healthy, ringChanged)-before), float64(changes))
	r.none("values lost", r.lost())
	unreached = net.JoinHostPort(addr.String(), unreached[strings.LastIndexByte(unreached, ':')+1:])
	r.mustLog("the member", []*cluster.Node{stray}, "other members cannot reach this member at "+unreached)
	r.mustLog("another member", healthy, "cannot reach", stray.Name, unreached)
	return nil
}

// checkSteady lets the load run, and checks that it is served as well as before the fault.
func (r *Run) checkSteady() {
	began, loads, refused := r.timeline.Now(), r.allLoads(), r.refused()
	r.runLoad()
	gets := r.timeline.Summary(began, r.timeline.Now())
	r.within("p99 after 5s", gets.P99, 2*r.result.Steady.P99)
	r.atMost("loads per Get after 5s", ratio(r.allLoads()-loads, gets.Gets), 0.001)
	r.none("writes rejected after 5s", r.refused()-refused)
}
