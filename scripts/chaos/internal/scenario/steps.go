//go:build linux

package scenario

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// watchPause is the time between two samples of the nodes.
	watchPause = 500 * time.Millisecond
	// stepTimeout limits how long nodes may take to start, or to agree. The scenarios' own limits
	// are shorter.
	stepTimeout = 2 * time.Minute
	// logTimeout is how long a node may take to log why something fails.
	logTimeout = 10 * time.Second
	// ringChanged is in the line that a node logs after its ring has changed.
	ringChanged = "ring changed"
	// memberExcluded is in the line that a node logs after another one was taken for failed.
	memberExcluded = "excluded a failed member"
)

// watchNodes records what the nodes report until the run ends.
func (r *Run) watchNodes() {
	for ; r.ctx.Err() == nil; r.sleep(watchPause) {
		for _, n := range r.cluster.Up() {
			if s, err := n.Sample(r.ctx); err == nil {
				r.timeline.AddSample(s)
			}
		}
	}
}

// watchTimers measures how late timers are in this process until the run ends. They are as late in
// the nodes.
func (r *Run) watchTimers() {
	const pause = 20 * time.Millisecond
	for last := time.Now(); r.ctx.Err() == nil; last = time.Now() {
		r.sleep(pause)
		r.result.Late = max(r.result.Late, time.Since(last)-pause)
	}
}

// sleep waits for d, or until the run ends.
func (r *Run) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-r.ctx.Done():
	}
}

// runLoad lets the load run for a while after a fault.
func (r *Run) runLoad() { r.sleep(r.Duration) }

// fault prints what is broken now. Gets and loads count from the first fault on.
func (r *Run) fault(format string, args ...any) {
	at := r.timeline.Event(format, args...)
	if r.faultAt == 0 {
		r.origin.ResetLoads()
		r.load.ResetAsked()
		r.faultAt = at
	}
}

// start starts nodes at the same time, and waits until they serve.
func (r *Run) start(nodes ...*cluster.Node) error {
	ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
	defer cancel()
	return cluster.Each(nodes, func(n *cluster.Node) error { return n.Start(ctx) })
}

func (r *Run) awaitAgreement() error {
	ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
	defer cancel()
	return r.cluster.Agree(ctx)
}

// agree waits until all nodes have the same ring, and checks that this takes at most limit.
func (r *Run) agree(limit time.Duration) error {
	began := time.Now()
	err := r.awaitAgreement()
	took := time.Since(began)
	r.result.Agree = max(r.result.Agree, took)
	r.within("ring convergence", took, limit)
	return err
}

// settle waits until all nodes have the same ring, and then lets the load run.
func (r *Run) settle(limit time.Duration) error {
	err := r.agree(limit)
	if err == nil {
		r.runLoad()
	}
	return err
}

// atMost checks a figure against its limit.
func (r *Run) atMost(name string, got, limit float64) {
	r.result.Checks = append(r.result.Checks, Check{Name: name, Got: got, Limit: limit, OK: got <= limit})
}

// none checks that something has not happened.
func (r *Run) none(name string, count int) { r.atMost(name, float64(count), 0) }

// never checks that a condition is false.
func (r *Run) never(name string, condition bool) {
	r.none(name, map[bool]int{true: 1}[condition])
	r.result.Checks[len(r.result.Checks)-1].isCondition = true
}

// within checks a duration against its limit.
func (r *Run) within(name string, got, limit time.Duration) {
	r.atMost(name, got.Seconds(), limit.Seconds())
	r.result.Checks[len(r.result.Checks)-1].Unit = seconds
}

// note adds a figure that has no limit.
func (r *Run) note(name string, got float64) {
	r.result.Notes = append(r.result.Notes, Note{Name: name, Got: got})
}

// sinceFault returns the summary of all Gets since the fault.
func (r *Run) sinceFault() timeline.Summary {
	return r.timeline.Summary(r.faultAt, cmp.Or(r.endAt, r.timeline.Now()))
}

// randomNode returns one of the nodes that are up.
func (r *Run) randomNode() *cluster.Node { return r.shuffledNodes()[0] }

// shuffledNodes returns the nodes that are up in random order.
func (r *Run) shuffledNodes() []*cluster.Node {
	nodes := slices.Clone(r.cluster.Up())
	r.random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// names returns the names of nodes, separated by commas.
func names(nodes []*cluster.Node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Name)
	}
	return strings.Join(all, ", ")
}

// ownedBy returns the counted keys that some nodes own now.
func (r *Run) ownedBy(nodes ...*cluster.Node) ([]int, error) {
	return r.ownedAmong(0, r.Keys, nodes...)
}

// ownedAmong is like ownedBy, for count keys from the first on.
func (r *Run) ownedAmong(first, count int, nodes ...*cluster.Node) (keys []int, err error) {
	owner, err := r.cluster.Owners(r.ctx)
	if err != nil {
		return nil, err
	}
	for key := first; key < first+count; key++ {
		if slices.Contains(nodes, owner(oracle.Key(key))) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// loads returns how often some keys were loaded since the fault, and how many of them were
// requested.
func (r *Run) loads(keys []int) (loads, requested int) {
	for _, key := range keys {
		loads += r.origin.Loads(key)
		if r.load.Asked(key) {
			requested++
		}
	}
	return loads, requested
}

// allLoads returns how often all counted keys were loaded since the fault.
func (r *Run) allLoads() (loads int) {
	for key := range r.Keys {
		loads += r.origin.Loads(key)
	}
	return loads
}

// requestAll requests every counted key once, so that those count which the load did not request.
// These Gets are not recorded.
func (r *Run) requestAll() error {
	r.endAt = r.timeline.Event("requesting every key")
	return r.load.Warm(r.ctx)
}

// allServed checks that every counted key can be read.
func (r *Run) allServed() {
	err := r.requestAll()
	if err != nil {
		r.timeline.Complain("%v", err)
	}
	r.never("some keys could not be read after the fault", err != nil)
}

// lost returns the number of keys without an origin that have lost their value.
func (r *Run) lost() int { return r.lostAmong(0, noOriginKeys+r.scenario.written) }

// lostAmong is like lost, for count keys from the first on. A key that was not found gets a second
// try, because a Get may fail while nodes restart.
func (r *Run) lostAmong(first, count int) int {
	targets := r.cluster.Targets(noOriginGroup)
	found := func(key int) bool { return r.noOrigin.Get(r.ctx, targets[key%len(targets)], key) == nil }
	var missing []int
	for key := first; key < first+count; key++ {
		if !found(key) {
			missing = append(missing, key)
		}
	}
	if len(missing) > 0 {
		r.sleep(time.Second)
	}
	return len(slices.DeleteFunc(missing, found))
}

// refused returns the number of writes that were not confirmed.
func (r *Run) refused() int { return int(r.load.Refused() + r.noOrigin.Refused()) }

// logged counts the log lines of some nodes that contain all of some texts.
func logged(nodes []*cluster.Node, texts ...string) (count int) {
	for _, n := range nodes {
		count += n.Logged(texts...)
	}
	return count
}

// mustLog checks that one of some nodes soon logs a line that contains all of some texts.
func (r *Run) mustLog(who string, nodes []*cluster.Node, texts ...string) {
	for end := time.Now().Add(logTimeout); logged(nodes, texts...) == 0 && time.Now().Before(end) && r.ctx.Err() == nil; {
		r.sleep(100 * time.Millisecond)
	}
	missing := logged(nodes, texts...) == 0
	if missing {
		r.timeline.Complain("no log of %s contains %q", names(nodes), texts)
	}
	r.never("cause not logged by "+who, missing)
}

// runLoadWithStableRing lets the load run, and checks that the ring of some nodes does not change.
func (r *Run) runLoadWithStableRing(nodes []*cluster.Node) {
	before := logged(nodes, ringChanged)
	r.runLoad()
	r.none("ring changes", logged(nodes, ringChanged)-before)
}

// coldKey returns the i-th key that only the scenario itself requests.
func (r *Run) coldKey(i int) int { return r.Keys + r.scenario.written + i%coldKeys }

// target returns a node for requests that are recorded like those of the load.
func (r *Run) target(n *cluster.Node) load.Target {
	return load.Target{Name: n.Name, Base: n.GroupURL(group), Alive: r.ctx}
}

// request sends a request that is not recorded. Without a reply, the status is 0.
func (r *Run) request(method, url string, header http.Header, body []byte) (status int, text []byte, err error) {
	req, err := http.NewRequestWithContext(r.ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if header == nil {
		header = r.clientHeader()
	}
	req.Header = header
	reply, err := r.client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer reply.Body.Close()
	text, err = io.ReadAll(reply.Body)
	return reply.StatusCode, text, err
}

// clientHeader returns the header of a client's request, with the token if there is one.
func (r *Run) clientHeader() http.Header {
	if r.scenario.token == "" {
		return http.Header{}
	}
	return http.Header{"Authorization": {"Bearer " + r.scenario.token}}
}

// put sets a value, and returns an error unless the node confirms it.
func (r *Run) put(url string, value []byte) error {
	status, text, err := r.request(http.MethodPut, url, nil, value)
	if err == nil && status != http.StatusNoContent {
		err = fmt.Errorf("PUT %s: status %d: %s", url, status, text)
	}
	return err
}

// remove removes a key, and returns an error unless the node confirms it.
func (r *Run) remove(url string) error {
	status, text, err := r.request(http.MethodDelete, url, nil, nil)
	if err == nil && status != http.StatusNoContent {
		err = fmt.Errorf("DELETE %s: status %d: %s", url, status, text)
	}
	return err
}

// parallel calls do for the numbers below count, limit at a time, until one call fails.
func (r *Run) parallel(limit, count int, do func(i int) error) error {
	calls, ctx := errgroup.WithContext(r.ctx)
	calls.SetLimit(limit)
	for i := 0; i < count && ctx.Err() == nil; i++ {
		calls.Go(func() error { return do(i) })
	}
	return calls.Wait()
}

// randomDuration returns a duration from least to most.
func randomDuration(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

// ratio returns a/b, or a if b is 0.
func ratio(a, b int) float64 { return float64(a) / float64(max(1, b)) }
