package integration_test

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// shop is a fleet under traffic. Its sessions have no origin, and its rows have one.
type shop struct {
	*fleet
	origin   *origin
	keys     []string // of both groups
	counters []string // sessions that are incremented

	mu      sync.Mutex // guards history
	history map[string][]porcupine.Operation
	clock   atomic.Int64 // orders the calls in history
	writes  slowest
}

func newShop(s simulation, members, keys, replicas int, delay time.Duration) *shop {
	c := &shop{origin: echo(), keys: testKeys(keys), history: make(map[string][]porcupine.Operation)}
	c.fleet = newFleet(s, members, delay, map[string]node.GroupConfig{
		"sessions": {Replicas: replicas},
		"rows":     {Replicas: replicas, Load: c.origin.load, HotTTL: -1},
	})
	for i := range 40 {
		c.counters = append(c.counters, "counter-"+strconv.Itoa(i))
	}
	first := c.pods()[0]
	inParallel(slices.Concat(c.keys, c.counters), func(key string) {
		mustSet(c.t, first.group("sessions"), key, "0")
	})
	inParallel(c.keys, func(key string) { wantGet(c.t, first.group("rows"), key, key) })
	return c
}

// serve makes calls through random pods, until stop.
func (c *shop) serve(interval time.Duration) (stop func()) {
	calls := []func(){c.readSession, c.addSession, c.readRow, c.readCounter, c.increment}
	return every(interval, func() { anyOf(calls)() })
}

func (c *shop) readSession() {
	c.call("sessions", func(g *node.Group) { wantGet(c.t, g, anyOf(c.keys), "0") })
}

func (c *shop) readRow() {
	key := anyOf(c.keys)
	c.call("rows", func(g *node.Group) { wantGet(c.t, g, key, key) })
}

func (c *shop) addSession() {
	c.call("sessions", func(g *node.Group) {
		defer c.writes.noteSince(time.Now())
		key := anyOf(c.keys)
		_, err := g.Update(c.t.Context(), key, node.Update{Op: node.Add, Data: []byte("second")})
		if !errors.Is(err, node.ErrExists) {
			c.t.Errorf("Add of the existing session %s: %v", key, err)
		}
	})
}

func (c *shop) readCounter() {
	c.record(0, func(g *node.Group, key string) ([]byte, error) {
		v, err := g.Get(c.t.Context(), key)
		return v.Data, err
	})
}

func (c *shop) increment() {
	defer c.writes.noteSince(time.Now())
	c.record(1, func(g *node.Group, key string) ([]byte, error) {
		item, err := g.Update(c.t.Context(), key, node.Update{Op: node.Increment, Delta: 1})
		return item.Data, err
	})
}

// record makes a call that adds delta to a counter, and returns its value.
func (c *shop) record(delta int, call func(g *node.Group, key string) ([]byte, error)) {
	key := anyOf(c.counters)
	c.call("sessions", func(g *node.Group) {
		op := porcupine.Operation{Input: delta, Call: c.clock.Add(1)}
		data, err := call(g, key)
		if err != nil {
			c.t.Errorf("%s plus %d: %v", key, delta, err)
			return
		}
		op.Output, op.Return = string(data), c.clock.Add(1)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.history[key] = append(c.history[key], op)
	})
}

// check checks the history, and reads each key.
func (c *shop) check() {
	c.t.Helper()
	counter := porcupine.Model{
		Init: func() any { return 0 },
		Step: func(state, delta, output any) (bool, any) {
			next := state.(int) + delta.(int)
			return output == strconv.Itoa(next), next
		},
	}
	for key, history := range c.history {
		if !porcupine.CheckOperations(counter, history) {
			c.t.Errorf("the calls on %s are not linearizable: %v", key, history)
		}
	}
	first := c.pods()[0]
	inParallel(c.keys, func(key string) {
		wantGet(c.t, first.group("sessions"), key, "0")
		wantGet(c.t, first.group("rows"), key, key)
	})
	again := int(c.origin.calls.Load()) - len(c.keys)
	c.t.Logf("%d of %d rows were loaded again; the longest write took %v", again, len(c.keys), c.writes.took)
	if again > len(c.keys)/100 {
		c.t.Errorf("%d of %d rows were loaded again", again, len(c.keys))
	}
}

func scaleOutAndIn(t *testing.T, s simulation, members int) {
	c := newShop(s, 3, 2000, 1, 5*time.Millisecond)
	stop := c.serve(2 * time.Millisecond)
	for range testenv.Size(1, 2) {
		added := c.add(members - 3)
		c.awaitComplete()
		if took := c.leave(added...); took > 3*time.Second {
			t.Errorf("the members took %v to leave", took)
		}
		c.awaitComplete()
	}
	stop()
	c.check()
}

func TestClusterScalesOutAndBackIn(t *testing.T) {
	for _, size := range testenv.First(1, []int{9, 15, 60}) {
		simulate(t, func(t *testing.T, s simulation) { scaleOutAndIn(t, s, size) })
	}
}

func TestWavesOfJoinsAndLeavesOverlap(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		c := newShop(s, 3, 1000, 1, 10*time.Millisecond)
		stop := c.serve(3 * time.Millisecond)
		oldest := c.pods()
		var changes sync.WaitGroup
		for wave := range 4 {
			changes.Go(func() { c.add(3) })
			time.Sleep(150 * time.Millisecond)
			if wave > 1 {
				changes.Go(func() { c.leave(oldest[wave-1]) })
			}
		}
		changes.Wait()
		c.awaitComplete()
		stop()
		c.check()
	})
}

func TestNoWriteWaitsForATimeoutInASurgeDeploy(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := newShop(s, 4, 100, 1, 5*time.Millisecond)
		stop := c.serve(5 * time.Millisecond)
		for step := 0; step < 12; step += testenv.Size(4, 1) { // the joiner comes at each stage of the leave
			var leaving sync.WaitGroup
			leaver := c.pods()[1]
			leaving.Go(func() { c.leave(leaver) })
			time.Sleep(time.Duration(step) * 25 * time.Millisecond)
			c.add(1)
			leaving.Wait()
			c.awaitComplete()
		}
		stop()
		c.check()
		if shortestTimeout := 500 * time.Millisecond; c.writes.took >= shortestTimeout {
			t.Errorf("a write took %v", c.writes.took)
		}
	})
}

// Each former member has entries for the joiner, but only one of them can have a given key.
func TestJoinerContactsOnlyFormerHolder(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := newShop(s, 8, 400, 1, time.Millisecond)
		for _, p := range c.pods() {
			handoffOf(p.Node).Stop()
		}
		joiner := c.add(1)[0]
		time.Sleep(time.Second)
		g, key := joiner.group("sessions"), ownedBy(joiner.Node, "sessions", 200)[199]
		mustMiss(t, g, key)
		mustSet(t, g, key, "new")
		former, sent := joiner.Owners("sessions", key, 2)[1].Name, g.Stats().PeerRequests
		if len(sent) == 0 || slices.ContainsFunc(sent, func(r node.PeerRequests) bool { return r.Peer != former }) {
			t.Errorf("it has sent %v, and the former owner is %s", sent, former)
		}
		endWarming()
		inParallel(c.keys, func(key string) { wantGet(t, g, key, "0") })
	})
}
