//go:build linux

package scenario

import (
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
)

const (
	// cutGrace is how long writes may fail after a link was cut. The promise is 30 s.
	cutGrace = 10 * time.Second
	// repairLimit is the time within which a node must use a repaired link again.
	repairLimit = 30 * time.Second
)

// cutLinks returns the scenario in which two nodes reach each other only through the third.
func cutLinks() []Scenario {
	return []Scenario{{
		Name: "cut-link",
		About: "a link between two of 3 members is cut, and then another one in one direction, with replicas=2: no failed Gets; " +
			"after 10s no write is rejected; no value lost; the ring never changes; the log names both ends; they use the direct link again after the repair",
		nodes: 3, machines: true, replicas: 2, noOrigin: true, writes: 20, run: cutLink,
	}}
}

func cutLink(r *Run) error {
	nodes := r.shuffledNodes()
	changes := logged(nodes, ringChanged)
	if err := r.cutAndRepair("both ways", nodes[0], nodes[1], true); err != nil {
		return err
	}
	if err := r.cutAndRepair("one way", nodes[1], nodes[2], false); err != nil {
		return err
	}
	r.none("ring changes", logged(nodes, ringChanged)-changes)
	return nil
}

// cutAndRepair drops the packets from one node to another while the load runs, and also those on
// the way back if bothWays is set. It then waits until both nodes use the link again.
func (r *Run) cutAndRepair(how string, from, to *cluster.Node, bothWays bool) error {
	change := func(do func(from, to int) error) error {
		err := do(from.Machine(), to.Machine())
		if bothWays {
			err = errors.Join(err, do(to.Machine(), from.Machine()))
		}
		return err
	}
	r.fault("the link from %s to %s is cut %s", from.Name, to.Name, how)
	before := r.refused()
	if err := change(r.net.Cut); err != nil {
		return err
	}
	r.sleep(cutGrace)
	settled := r.refused()
	r.note(how+": writes rejected in the first 10s", float64(settled-before))
	r.runLoad()
	r.none(how+": writes rejected after 10s", r.refused()-settled)
	r.none(how+": values lost", r.lost())
	there := fmt.Sprintf("the link from %s to %s", from.Name, to.Name)
	back := fmt.Sprintf("the link from %s to %s", to.Name, from.Name)
	r.mustLog("the sender, "+how, []*cluster.Node{from}, there+" is cut")

	r.fault("the link is repaired")
	if err := change(r.net.Mend); err != nil {
		return err
	}
	isDirect := func() bool { return from.Logged(there+" works again") > 0 && to.Logged(back+" works again") > 0 }
	for end := time.Now().Add(repairLimit); !isDirect() && time.Now().Before(end) && r.ctx.Err() == nil; {
		r.sleep(watchPause)
	}
	r.never(how+": requests are still relayed after the repair", !isDirect())
	return nil
}
