//go:build linux

package scenario

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/origin"
)

const (
	// firstFailures is how many Gets of its keys a broken node may fail: three for its own streak,
	// and one for the other broken node, which it may try as a helper.
	firstFailures = 4

	// ownLoadsLimit is longer than the pause between two probes, and the probes that end them.
	ownLoadsLimit = 5 * time.Second

	originBroken = "the origin fails on this member"
	originWorks  = "the origin works on this member again"
)

// brokenOrigins returns the scenario in which the origin fails for some members only.
func brokenOrigins() []Scenario {
	return []Scenario{{
		Name: "broken-origin",
		About: "the origin rejects 2 of 4 members, as with a wrong password, and the cache is purged: after 4 failed Gets " +
			"for each, no errors; at most 1.1 loads per key; their logs name them; they load again within 5s of the repair",
		nodes: 4, quiet: true, run: brokenOrigin,
	}}
}

// brokenOrigin restarts two nodes with an origin of their own, which has the same values.
func brokenOrigin(r *Run) error {
	refusing, err := origin.Start(origin.Config{Addr: r.net.Driver().String() + ":0", Oracle: r.values})
	if err != nil {
		return err
	}
	defer refusing.Close()
	broken := r.shuffledNodes()[:2]
	for _, n := range broken {
		n.Kill()
		n.Flags = []string{"--origin", refusing.URL()}
	}
	if err := r.start(broken...); err != nil {
		return err
	}
	if err := r.awaitAgreement(); err != nil {
		return err
	}
	if err := r.startLoad(); err != nil {
		return err
	}
	cold, err := r.ownedAmong(r.coldKey(0), coldKeys, broken...)
	if err != nil {
		return err
	}
	healthy := slices.DeleteFunc(r.cluster.Up(), func(n *cluster.Node) bool { return slices.Contains(broken, n) })

	refusing.SetStatus(http.StatusUnauthorized)
	r.fault("the origin rejects %s", names(broken))
	first, later := cold[:len(cold)/4], cold[len(cold)/4:]
	r.atMost("initial failed Gets", float64(r.countFailures(healthy[0], first)), float64(firstFailures*len(broken)))
	if err := r.purge(); err != nil {
		return err
	}
	r.runLoad()
	r.allServed()
	r.atMost("loads per key", ratio(r.allLoads(), r.Keys), 1.1)
	for _, n := range broken {
		r.mustLog(n.Name, []*cluster.Node{n}, originBroken, n.Name)
	}

	refusing.SetStatus(0)
	repaired := r.timeline.Event("the origin accepts all members again")
	failed := 0
	for keys := range slices.Chunk(later, 4) {
		failed += r.countFailures(healthy[0], keys)
		if logged(broken, originWorks) == len(broken) {
			break
		}
		r.sleep(100 * time.Millisecond)
	}
	r.none("failed Gets after the repair", failed)
	r.within(fmt.Sprintf("time until %s load again", names(broken)), r.timeline.Now()-repaired, ownLoadsLimit)
	return nil
}

// countFailures gets some keys through a node, one after the other. These Gets are not recorded.
func (r *Run) countFailures(through *cluster.Node, keys []int) (failed int) {
	for _, key := range keys {
		status, _, _ := r.request(http.MethodGet, through.GroupURL(group)+oracle.Key(key), nil, nil)
		if status != http.StatusOK {
			failed++
		}
	}
	return failed
}
