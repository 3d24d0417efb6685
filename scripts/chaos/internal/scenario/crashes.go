//go:build linux

package scenario

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

const (
	// foundingWait is how long the first Gets of a node may wait for its cluster to be founded.
	foundingWait = 4 * time.Second
	// seedRetry is the longest time between two attempts of a node to reach its seed, plus a second
	// to join.
	seedRetry = 6250*time.Millisecond + time.Second
	// blackoutLoads is the limit of concurrent loads on each node in the scenario "blackout".
	blackoutLoads = 16
	// The keys of a member must work again within killedLimit of its death, and within silentLimit
	// if it only stops answering.
	killedLimit, silentLimit = 3 * time.Second, 5 * time.Second
	// writeRetry is the time between a write that failed and the next attempt.
	writeRetry = 50 * time.Millisecond
	// writeGiveUp is the time after a crash from which on there is no further attempt.
	writeGiveUp = 30 * time.Second
)

// crashes returns the scenarios in which processes die or stop.
func crashes() []Scenario {
	return slices.Concat(
		[]Scenario{
			{Name: "kill9", About: "kill -9 of one member: no failed Gets; at most 1.05 loads per key that it owned and that was requested; its keys work again within 3s; the ring converges within 10s", run: kill},
			{Name: "kill9-replicas", About: "kill -9 of one member, with replicas=2: no failed Gets; its keys work again within 3s; at most 0.01 loads per key", replicas: 2, run: kill},
			{Name: "kills-in-turn", About: "with replicas=2, each member is killed in turn during writes, with p2pcache members --wait before each kill; every other one is restarted at once, and the others after the next wait: no failed Gets; no value without an origin lost",
				nodes: 4, replicas: 2, noOrigin: true, keys: 1000, size: 8 << 10, writes: 20, run: killInTurn},
		},
		stops(3*time.Second), stops(30*time.Second),
		[]Scenario{
			{Name: "blackout", About: "all members are killed, and started at once in any order: one cluster within 15s; no failed Gets; concurrent loads of the origin within their limit",
				options: fmt.Sprintf(",max-loads=%d", blackoutLoads), run: blackout},
			{Name: "seed", About: "the only seed of a member is dead: the member reads through within 5s, and joins within one retry of the seed's return",
				nodes: 3, run: deadSeed},
			{Name: "restart", About: "a killed member comes back, 50 times with its name at a new address and 50 times with a new name at its address: no failed Gets; it is in the view again within 3s",
				rounds: 50, run: restartElsewhere},
		},
	)
}

func kill(r *Run) error {
	victim := r.randomNode()
	owned, err := r.ownedBy(victim)
	if err != nil {
		return err
	}
	cold, err := r.coldKeysOf(victim)
	if err != nil {
		return err
	}
	r.fault("kill -9 %s", victim.Name)
	victim.Kill()
	if err := r.checkKeysWork(r.cluster.Up(), cold, r.faultAt, killedLimit); err != nil {
		return err
	}
	if err := r.settle(10*time.Second - (r.timeline.Now() - r.faultAt)); err != nil {
		return err
	}
	limit := 1.05
	if r.scenario.replicas > 1 {
		limit = 0.01
	}
	loads, requested := r.loads(owned)
	r.atMost(fmt.Sprintf("loads per key (%d keys)", requested), ratio(loads, requested), limit)
	return nil
}

func killInTurn(r *Run) error {
	var longest time.Duration
	wait := func() error {
		began := time.Now()
		defer func() { longest = max(longest, time.Since(began)) }()
		return r.cluster.AwaitSafety(r.ctx, r.randomNode(), stepTimeout)
	}
	for i, n := range r.shuffledNodes() {
		if err := wait(); err != nil {
			return err
		}
		r.fault("kill -9 %s", n.Name)
		if n.Kill(); i%2 == 1 {
			if err := wait(); err != nil {
				return err
			}
		}
		if err := r.start(n); err != nil {
			return err
		}
	}
	if err := r.settle(10 * time.Second); err != nil {
		return err
	}
	r.note("longest wait (s)", longest.Seconds())
	r.none("values lost", r.lost())
	return nil
}

// coldKeysOf returns the cold keys that some nodes own. A write of a counted key would save its
// load.
func (r *Run) coldKeysOf(nodes ...*cluster.Node) ([]int, error) {
	return r.ownedAmong(r.coldKey(0), coldKeys, nodes...)
}

// checkKeysWork sets one of some keys through each of some nodes, until that node confirms it, and
// reads it back. It checks the time from failedAt until the last node has done so.
func (r *Run) checkKeysWork(nodes []*cluster.Node, keys []int, failedAt, limit time.Duration) error {
	if r.ReadOnly {
		return nil
	}
	if len(keys) < len(nodes) {
		return errors.New("the member owns too few keys that can be written")
	}
	err := r.parallel(len(nodes), len(nodes), func(i int) error {
		url := nodes[i].GroupURL(group) + oracle.Key(keys[i])
		for ; ; r.sleep(writeRetry) {
			err := r.putAndGet(url, []byte("the origin does not have this"))
			if err == nil || r.ctx.Err() != nil || r.timeline.Now() > failedAt+writeGiveUp {
				return err
			}
		}
	})
	r.within("key recovery", r.timeline.Now()-failedAt, limit)
	return err
}

// putAndGet sets a value, and returns an error unless a Get then returns it.
func (r *Run) putAndGet(url string, value []byte) error {
	if err := r.put(url, value); err != nil {
		return err
	}
	status, text, err := r.request(http.MethodGet, url, nil, nil)
	if err == nil && !bytes.Equal(text, value) {
		err = fmt.Errorf("GET %s after a PUT: status %d: %.60s", url, status, text)
	}
	return err
}

// stops returns the scenarios that stop a node for a while.
func stops(pause time.Duration) []Scenario {
	run := func(r *Run) error { return stop(r, pause) }
	name := fmt.Sprintf("stop%.0f", pause.Seconds())
	return []Scenario{
		{Name: name, About: fmt.Sprintf("SIGSTOP of one member for %v: no failed Gets; its keys work again within 5s, and the p99 is at most that; all keys served afterwards", pause), run: run},
		{Name: name + "-replicas", About: fmt.Sprintf("SIGSTOP of one member for %v, with replicas=2: no failed Gets; its keys work again within 5s; p99 at most 3 × the baseline", pause), replicas: 2, steady: longSteady, run: run},
	}
}

func stop(r *Run, pause time.Duration) error {
	victim := r.randomNode()
	cold, err := r.coldKeysOf(victim)
	if err != nil {
		return err
	}
	r.fault("SIGSTOP %s for %v", victim.Name, pause)
	victim.Stop()
	began, others := r.timeline.Now(), r.cluster.Up()
	var writes errgroup.Group
	writes.Go(func() error { return r.checkKeysWork(others, cold, began, silentLimit) })
	r.sleep(pause)
	ended := r.timeline.Event("SIGCONT %s", victim.Name)
	victim.Continue()
	if err := writes.Wait(); err != nil {
		return err
	}
	if err := r.settle(15 * time.Second); err != nil {
		return err
	}
	limit := silentLimit // Gets wait for the next owner, so that each key is loaded once
	if r.scenario.replicas > 1 {
		limit = 3 * r.result.Steady.P99
	}
	r.within("p99 while paused", r.timeline.Summary(began, ended).P99, limit)
	r.allServed()
	return nil
}

func blackout(r *Run) error {
	nodes := r.shuffledNodes()
	r.origin.SetDelay(20 * time.Millisecond)
	r.fault("kill -9 of all members, which then start again")
	r.killAll()
	began := time.Now()
	if err := r.start(nodes...); err != nil {
		return err
	}
	if err := r.settle(15*time.Second - time.Since(began)); err != nil {
		return err
	}
	r.atMost("concurrent loads", float64(r.origin.MaxRunning()), float64(blackoutLoads*r.Nodes))
	return nil
}

func (r *Run) killAll() {
	_ = cluster.Each(r.cluster.Nodes(), func(n *cluster.Node) error { n.Kill(); return nil })
}

func deadSeed(r *Run) error {
	seed, newcomer := r.cluster.Add(), r.cluster.Add()
	newcomer.Seeds = []string{seed.GossipAddr()}
	r.fault("start %s, whose seed is dead", newcomer.Name)
	began := time.Now()
	if err := r.start(newcomer); err != nil {
		return err
	}
	if err := r.load.Get(r.ctx, r.target(newcomer), r.coldKey(0)); err != nil {
		return fmt.Errorf("reading through: %w", err)
	}
	r.within("time to read through", time.Since(began), foundingWait+time.Second)
	r.sleep(r.Duration / 2)
	r.fault("start the seed")
	if err := r.start(seed); err != nil {
		return err
	}
	return r.settle(seedRetry)
}

// restartElsewhere restarts nodes at new addresses, and then with new names.
func restartElsewhere(r *Run) error {
	machine := r.Nodes
	err := r.restartRounds("a new address", func(n *cluster.Node, _ int) {
		machine++
		n.Move(machine)
	})
	if err != nil {
		return err
	}
	return r.restartRounds("a new name", func(n *cluster.Node, round int) { n.Name = fmt.Sprintf("other%d", round) })
}

// restartRounds kills random nodes, and starts each again after a change. It checks the longest
// time until all nodes agreed.
func (r *Run) restartRounds(with string, change func(n *cluster.Node, round int)) error {
	longest := time.Duration(0)
	r.fault("%d restarts with %s", r.Rounds, with)
	for round := range r.Rounds {
		n := r.randomNode()
		n.Kill()
		change(n, round)
		began := time.Now()
		if err := r.start(n); err != nil {
			return err
		}
		if err := r.awaitAgreement(); err != nil {
			return err
		}
		longest = max(longest, time.Since(began))
	}
	r.within(fmt.Sprintf("ring convergence with %s (slowest of %d)", with, r.Rounds), longest, killedLimit)
	return nil
}
