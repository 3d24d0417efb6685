//go:build linux

package scenario

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

const (
	// herdClients is the number of clients at each node that request a key at the same time.
	herdClients = 64
	// slowOrigin is the delay of the origin, so that requests meet while a key is loaded.
	slowOrigin = 50 * time.Millisecond

	// hotKeyDelay is the time that nodes get to notice a hot key.
	hotKeyDelay = 2 * time.Second
	// hotKeyClients is the number of clients at each node that request it. Each pauses after a Get.
	hotKeyClients = 4
	hotKeyPause   = 40 * time.Millisecond

	// betweenFaults is the time between two faults that are repeated.
	betweenFaults = 500 * time.Millisecond
)

// keyFaults returns the scenarios that are about many requests or writes for the same key.
func keyFaults() []Scenario {
	all := []Scenario{
		{Name: "herd", About: "64 clients of each of 3 members request a cold key from an origin that takes 50ms, 20 keys in turn: exactly one load of each",
			nodes: 3, quiet: true, rounds: 20, run: herd},
		{Name: "herd-peers", About: "the load of herd, with --peers instead of gossip: exactly one load of each key",
			nodes: 3, quiet: true, static: true, rounds: 20, run: herd},
		{Name: "hotkey", About: "all clients of 5 members request one key: after 2s its owner serves at most 30% of the Gets", quiet: true, run: hotKey},
	}
	for _, s := range []struct {
		name, while string
		run         func(*Run) error
	}{
		{"remove-loading", "while the origin takes 50ms", removeWhileLoading},
		{"remove-flapping", "while members pause briefly", removeWhileStopping},
		{"remove-lost", "while packets from one member to another are lost", removeWhileLosing},
	} {
		all = append(all, Scenario{
			Name: s.name, About: fmt.Sprintf("100 times per second, a key is set or invalidated, %s: no stale read", s.while),
			machines: true, writes: 100, written: 24, share: 50, run: s.run,
		})
	}
	return all
}

// herd lets many clients of all nodes request the same cold key at the same time, one key after
// another.
func herd(r *Run) error {
	r.origin.SetDelay(slowOrigin)
	r.fault("%d clients of each member request the same keys", herdClients)
	nodes := r.cluster.Up()
	var loads []int
	for i := range r.Rounds {
		var clients errgroup.Group
		for c := range herdClients * len(nodes) {
			clients.Go(func() error { return r.load.Get(r.ctx, r.target(nodes[c%len(nodes)]), r.coldKey(i)) })
		}
		if err := clients.Wait(); err != nil {
			return fmt.Errorf("key %s: %w", oracle.Key(r.coldKey(i)), err)
		}
		loads = append(loads, r.origin.Loads(r.coldKey(i)))
	}
	r.atMost("max loads of one key", float64(slices.Max(loads)), 1)
	r.never("a key was not loaded", slices.Min(loads) == 0)
	return nil
}

// peerList returns the value of the flag --peers.
func peerList(nodes []*cluster.Node) string {
	var urls []string
	for _, n := range nodes {
		urls = append(urls, n.URL(""))
	}
	return strings.Join(urls, ",")
}

func hotKey(r *Run) error {
	key := r.coldKey(0)
	ownerOf, err := r.cluster.Owners(r.ctx)
	if err != nil {
		return err
	}
	owner := ownerOf(oracle.Key(key))
	r.fault("all clients request a key of %s", owner.Name)
	if _, err := r.requestRepeatedly(key, hotKeyDelay); err != nil {
		return err
	}
	before, err := r.served(owner)
	if err != nil {
		return err
	}
	gets, err := r.requestRepeatedly(key, r.Duration)
	if err != nil {
		return err
	}
	after, err := r.served(owner)
	r.atMost(fmt.Sprintf("owner's share of %d Gets", gets), (after-before)/float64(gets), 0.3)
	return err
}

// served returns how many Gets of clients and peers a node has served.
func (r *Run) served(n *cluster.Node) (float64, error) {
	m, err := n.Metrics(r.ctx)
	return m.Sum("p2pcache_gets_total", "group", group) + m.Sum("p2pcache_served_total", "group", group), err
}

// requestRepeatedly lets some clients of each node request a key for a while. It returns the number
// of Gets.
func (r *Run) requestRepeatedly(key int, length time.Duration) (int, error) {
	nodes := r.cluster.Up()
	var gets atomic.Int64
	var clients errgroup.Group
	for c := range hotKeyClients * len(nodes) {
		clients.Go(func() error {
			for end := time.Now().Add(length); time.Now().Before(end) && r.ctx.Err() == nil; r.sleep(hotKeyPause) {
				gets.Add(1)
				if err := r.load.Get(r.ctx, r.target(nodes[c%len(nodes)]), key); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := clients.Wait()
	return int(gets.Load()), err
}

func removeWhileLoading(r *Run) error {
	r.fault("the origin takes %v", slowOrigin)
	r.origin.SetDelay(slowOrigin)
	r.runLoad()
	return nil
}

func removeWhileStopping(r *Run) error {
	return r.repeat(func() error {
		n, pause := r.randomNode(), randomDuration(r.random, 200*time.Millisecond, 3*time.Second)
		r.fault("SIGSTOP %s for %v", n.Name, pause.Round(time.Millisecond))
		n.Stop()
		r.sleep(pause)
		n.Continue()
		return nil
	})
}

func removeWhileLosing(r *Run) error {
	return r.repeat(func() error { return r.loseOneWay(randomDuration(r.random, 50*time.Millisecond, 600*time.Millisecond)) })
}

// repeat repeats a short fault, and then waits until all nodes agree.
func (r *Run) repeat(fault func() error) error {
	for end := time.Now().Add(2 * r.Duration); time.Now().Before(end) && r.ctx.Err() == nil; r.sleep(betweenFaults) {
		if err := fault(); err != nil {
			return err
		}
	}
	return r.agree(15 * time.Second)
}
