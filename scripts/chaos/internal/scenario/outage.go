//go:build linux

package scenario

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

const (
	// The times of both groups.
	outageTTL         = 2 * time.Second
	outageSoftTimeout = 300 * time.Millisecond
	outageLoadTimeout = 4 * time.Second

	// longestWait is the limit of a Get outside of the restart of all.
	longestWait = outageSoftTimeout + 700*time.Millisecond
	// freshAfter is the limit of the time until all values are fresh again. A load that hangs must
	// time out first, and the next one may begin a second later.
	freshAfter = outageLoadTimeout + 3*time.Second

	// outageKeys is small, so that loads that hang do not take all slots of a node.
	outageKeys = 200
	// removedKeys is the number of further keys that are removed during the outage.
	removedKeys = 60
	// removedAtOnce is how many of them are removed at each step, at most.
	removedAtOnce = 8
	// removalGap is the time between two removals, and between two Gets of such keys.
	removalGap = 40 * time.Millisecond
	// freshPause is the time between two Gets of a key that is still stale.
	freshPause = 250 * time.Millisecond
)

// outages returns the scenarios in which nodes restart while the origin is down.
//
// Four nodes with --snapshot-dir have two groups with ttl=2s, soft-timeout=300ms and
// load-timeout=4s. One has stale-if-error=1h, the other stale-for=1h. Two nodes restart in turn
// while the origin answers 500. Then it hangs: the other two restart, a fifth joins, and all
// restart together. Keys are removed during each of these steps but the last.
//
//   - No Get of a cached key may fail, and none may take over 1 s, except during the restart of
//     all. No removed value may be served.
//   - A key may be loaded 1.25 times a second, twice more, and once more for each change of the
//     ring.
//   - All nodes must serve fresh values 7 s after the origin is back. Loads that hang then are
//     never answered.
func outages() []Scenario {
	times := fmt.Sprintf(",ttl=%v,load-timeout=%v,soft-timeout=%v", outageTTL, outageLoadTimeout, outageSoftTimeout)
	return withReplicas(Scenario{
		Name: "outage",
		About: "the origin fails, then hangs, while 4 members restart in turn, one joins, and all restart together, with stale-if-error=1h in one group " +
			"and stale-for=1h in another: no failed Gets; no Get waits over 1s with soft-timeout=300ms, except in the restart of all; " +
			"no invalidated value served; about one load of a key a second; fresh values 7s after the origin is back",
		nodes: 4, snapshots: true, keys: outageKeys, rate: 100, steady: time.Second, after: 3 * time.Second, run: runOutage,
		options: times + ",stale-if-error=1h", twin: times + ",stale-for=1h",
	})
}

// outage is the state of the scenario of that name.
type outage struct {
	*Run
	groups []loadedGroup

	since   time.Time // when the origins began to fail or to hang
	changes int       // of the ring since then
	removed int       // number of cold keys whose removal has begun

	refusals, returned atomic.Int64 // removals that were not confirmed; removed values served
}

func runOutage(r *Run) error {
	o := &outage{Run: r, groups: []loadedGroup{{group, r.values, r.origin, r.load}, r.twin}}
	if err := o.atEachNode(removedKeys, o.getColdKey); err != nil { // so that there are copies
		return err
	}
	stop := o.watchRemoved()
	err := o.run()
	stop()
	r.none("invalidations rejected", int(o.refusals.Load()))
	r.none(removedServed, int(o.returned.Load()))
	return err
}

func (o *outage) run() error {
	nodes := o.shuffledNodes()
	if err := o.whileFailing(nodes[:len(nodes)/2]); err != nil {
		return err
	}
	if err := o.whileHanging(nodes[len(nodes)/2:]); err != nil {
		return err
	}
	// A Get that began within its limit before the stop may be caught in it.
	stopped := o.timeline.Now() - longestWait
	if err := o.restartTogether(); err != nil {
		return err
	}
	restarted := o.timeline.Now()
	err := errors.Join(o.atEachNode(o.removed, o.checkRemoved), o.awaitFresh())
	longest := max(o.timeline.Summary(o.faultAt, stopped).Longest, o.timeline.Summary(restarted, o.timeline.Now()).Longest)
	o.within("longest Get outside of the restart of all", longest, longestWait)
	// This much is judged on a busy machine too.
	o.never("a Get waited for most of load-timeout", longest > outageLoadTimeout*3/4)
	return err
}

// whileFailing lets the origins fail until all values are stale, and then restarts some nodes.
func (o *outage) whileFailing(nodes []*cluster.Node) error {
	// With 503, one load would be several requests.
	o.breakOrigins("fail", func(g loadedGroup) { g.origin.SetStatus(http.StatusInternalServerError) })
	o.sleep(max(outageTTL, o.Duration))
	o.readAll()
	err := o.restartInTurn(nodes)
	o.readAll()
	o.checkLoads("fails")
	return err
}

// whileHanging lets the origins hang, restarts some nodes, and adds one.
func (o *outage) whileHanging(nodes []*cluster.Node) error {
	o.breakOrigins("hang", func(g loadedGroup) { g.origin.SetDelay(time.Hour) })
	if err := o.restartInTurn(nodes); err != nil {
		return err
	}
	if err := o.change(1, o.addNode); err != nil {
		return err
	}
	o.readAll()
	o.checkLoads("hangs")
	o.removeSome() // the snapshots are written right after these
	return nil
}

// breakOrigins breaks both origins, and counts their loads from now on.
func (o *outage) breakOrigins(how string, do func(loadedGroup)) {
	o.fault("the origins %s", how)
	o.since, o.changes = time.Now(), 0
	for _, g := range o.groups {
		do(g)
		g.origin.ResetLoads()
	}
}

func (o *outage) restartInTurn(nodes []*cluster.Node) error {
	for _, n := range nodes {
		if err := o.change(2, func() error { return o.restartNode(n) }); err != nil {
			return err
		}
	}
	return nil
}

// change calls do, which changes the ring some times, and removes keys meanwhile.
func (o *outage) change(times int, do func() error) error {
	o.changes += times
	var removals sync.WaitGroup
	defer removals.Wait()
	removals.Go(o.removeSome)
	return do()
}

func (o *outage) addNode() error {
	n := o.cluster.Add()
	o.fault("start %s", n.Name)
	if err := o.giveSnapshotDir(n); err != nil {
		return err
	}
	if err := o.start(n); err != nil {
		return err
	}
	return o.awaitAgreement()
}

// restartTogether restarts all nodes, and then reads every key. No Get is excused: one that needs
// a snapshot must wait for it.
func (o *outage) restartTogether() error {
	nodes := o.shuffledNodes()
	o.fault("SIGTERM of all members")
	if err := cluster.Each(nodes, (*cluster.Node).Terminate); err != nil {
		return err
	}
	if err := o.startInTurn(nodes); err != nil {
		return err
	}
	err := o.agree(10 * time.Second)
	o.readAll()
	return err
}

// readAll reads every key that is not to be removed. The loads seldom ask for most of them.
func (o *outage) readAll() {
	var groups sync.WaitGroup
	for _, g := range o.groups {
		groups.Go(func() { o.readEach(g.load, g.name, 0, o.Keys) })
	}
	groups.Wait()
}

// checkLoads checks how often the most loaded key of each group was loaded since the origins broke.
// A key's new owner need not know when the previous one has tried.
func (o *outage) checkLoads(how string) {
	for _, g := range o.groups {
		most := 0
		for key := range o.Keys {
			most = max(most, g.origin.Loads(key))
		}
		took := time.Since(o.since).Seconds()
		name := fmt.Sprintf("loads of a key of %s in %.0fs while the origin %s", g.name, took, how)
		o.atMost(name, float64(most), float64(int(1.25*took)+2+o.changes))
	}
}

// atEachNode calls do for some numbers at each node, in both groups. A call may wait for a load
// that hangs, so the numbers do not wait for each other. Neither do the groups and the nodes.
func (o *outage) atEachNode(count int, do func(g loadedGroup, n *cluster.Node, i int) error) error {
	nodes := o.cluster.Up()
	calls := count * len(nodes) * len(o.groups)
	return o.parallel(calls, calls, func(i int) error {
		return do(o.groups[i/count/len(nodes)], nodes[i/count%len(nodes)], i%count)
	})
}

// getColdKey is a recorded Get of the i-th key that is to be removed.
func (o *outage) getColdKey(g loadedGroup, n *cluster.Node, i int) error {
	target := o.target(n)
	target.Base = n.GroupURL(g.name)
	return g.load.Get(o.ctx, target, o.coldKey(i))
}

// removeSome changes some more keys at the origins, and removes them. Each must be served before.
func (o *outage) removeSome() {
	var keys sync.WaitGroup
	for range min(removedAtOnce, removedKeys-o.removed) {
		i := o.removed
		o.removed++
		for _, g := range o.groups {
			keys.Go(func() {
				_ = o.getColdKey(g, o.anyNode(i), i) // is recorded
				o.removeColdKey(g, o.anyNode(i+1), i)
			})
		}
		o.sleep(4 * removalGap)
	}
	keys.Wait()
}

// anyNode returns one of the nodes that are up. At least one must be.
func (o *outage) anyNode(i int) *cluster.Node {
	nodes := o.cluster.Up()
	return nodes[i%len(nodes)]
}

func (o *outage) removeColdKey(g loadedGroup, n *cluster.Node, i int) {
	key := o.coldKey(i)
	version := g.values.Write(key)
	if err := o.remove(n.GroupURL(g.name) + oracle.Key(key)); err != nil {
		o.refusals.Add(1)
		o.timeline.Complain("%s: %v", n.Name, err)
		return
	}
	g.values.Confirm(key, version)
}

// watchRemoved asks for the keys that are to be removed, before and after their removal, until
// stop is called. So removals meet Gets that wait for a load.
func (o *outage) watchRemoved() (stop func()) {
	ctx, cancel := context.WithCancel(o.ctx)
	var gets sync.WaitGroup
	gets.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			round := i / removedKeys
			if nodes := o.cluster.Up(); len(nodes) > 0 {
				g, n := o.groups[(i+round)%len(o.groups)], nodes[(i+round/2)%len(nodes)]
				gets.Go(func() { _ = o.checkRemoved(g, n, i%removedKeys) })
			}
			o.sleep(removalGap)
		}
	})
	return func() { cancel(); gets.Wait() }
}

// checkRemoved asks a node for the i-th key that is to be removed, and counts a value that is older
// than a confirmed removal. The Get may fail, because nothing can be loaded.
func (o *outage) checkRemoved(g loadedGroup, n *cluster.Node, i int) error {
	key := o.coldKey(i)
	read := g.values.BeginRead(key)
	status, value, err := o.request(http.MethodGet, n.GroupURL(g.name)+oracle.Key(key), nil, nil)
	if err == nil && status == http.StatusOK {
		if err := read.Check(value); err != nil {
			o.returned.Add(1)
			o.timeline.Complain("%s: group %s: %v", n.Name, g.name, err)
		}
	}
	return context.Cause(o.ctx)
}

// awaitFresh brings the origins back with new values, and waits until each node returns these.
// Loads that hang are never answered.
func (o *outage) awaitFresh() error {
	o.fault("the origins are back")
	for _, g := range o.groups {
		for key := range o.Keys {
			g.values.Write(key)
		}
		g.origin.SetStatus(0)
		g.origin.SetDelay(0)
	}
	began, nodes, keys := time.Now(), o.cluster.Up(), o.Keys+o.removed
	var stale atomic.Int64
	err := o.parallel(len(o.groups)*keys, len(o.groups)*keys, func(i int) error {
		for _, n := range nodes {
			if !o.becomesFresh(o.groups[i/keys], n, i%keys, began.Add(3*freshAfter)) {
				stale.Add(1)
				break
			}
		}
		return context.Cause(o.ctx)
	})
	o.within("time until values are fresh", time.Since(began), freshAfter)
	o.none("keys that stay stale", int(stale.Load()))
	return err
}

// becomesFresh reports whether a node returns the newest value of a key before a time.
func (o *outage) becomesFresh(g loadedGroup, n *cluster.Node, key int, end time.Time) bool {
	for ; time.Now().Before(end) && o.ctx.Err() == nil; o.sleep(freshPause) {
		_, value, _ := o.request(http.MethodGet, n.GroupURL(g.name)+oracle.Key(key), nil, nil)
		if version, err := g.values.Version(key, value); err == nil && version == g.values.Newest(key) {
			return true
		}
	}
	return false
}
