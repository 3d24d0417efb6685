package integration_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestHandoffFillsNewReplica(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := echo()
		cfg := node.GroupConfig{Load: o.load, Replicas: 2}
		first := nodetest.Group(t, nodes[:1], "scores", cfg)[0]
		keys := ownedBy(nodes[0], "scores", 100)
		mustEcho(t, first, keys)
		pauseFor(3 * time.Second)
		mustRemove(t, first, keys[0])
		second := nodetest.Group(t, nodes[1:], "scores", cfg)[0]
		for _, key := range keys[1:] {
			waitFor(t, "the replica has what it missed", func() bool { _, held := hook.Of(second).Held(key); return held })
		}
		pauseFor(3 * time.Second)
		if _, held := hook.Of(second).Held(keys[0]); held {
			t.Error("it was given what was removed meanwhile")
		}
		asked := requests(first)
		pauseFor(10 * time.Second)
		if n := requests(first); n != asked {
			t.Errorf("%d requests to a replica that has missed nothing", n-asked)
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

// ownedOf returns how many of some keys a node owns.
func ownedOf(n *node.Node, keys []string) int {
	count := 0
	for _, key := range keys {
		if n.Owners("scores", key, 1)[0].Name == n.Self().Name {
			count++
		}
	}
	return count
}

func TestHandoffMovesKeysToJoiner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		cfg := node.GroupConfig{Load: o.load, HotTTL: 100 * time.Millisecond, TTL: time.Hour}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		keys := testKeys(1000)
		mustEcho(t, groups[0], keys)
		before := o.calls.Load()
		joined := s.restart("", nodes[0].Self().GossipAddr)
		nodetest.WaitAgreed(t, append(nodes, joined)...)
		g := newGroup(t, joined, "scores", cfg)
		moved := ownedOf(joined, keys)
		waitFor(t, "what moved has come", func() bool { return g.Stats().Owned.Entries == moved })
		waitFor(t, "what moved has gone", func() bool { return held(append(groups, g)) == len(keys) })
		wantOwnedHeld(t, joined, g, keys)
		wantLoads(t, o, before, 0, g, keys)
		for _, key := range keys {
			if v, err := g.Get(t.Context(), key); err != nil || v.TTL <= time.Hour-time.Minute || v.TTL > time.Hour {
				t.Fatalf("%q has %v left of one hour, %v", key, v.TTL, err)
			}
		}
	})
}

func TestHandoffFillsGroupCreatedLate(t *testing.T) {
	for _, replicas := range testenv.First(1, []int{2, 1}) {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			cfg := node.GroupConfig{HotTTL: 100 * time.Millisecond, Replicas: replicas}
			groups := nodetest.Group(t, nodes, "scores", cfg)
			keys := testKeys(1000)
			for _, key := range keys {
				mustSet(t, groups[0], key, key)
			}
			joined := s.restart("", nodes[0].Self().GossipAddr)
			nodetest.WaitAgreed(t, append(nodes, joined)...)
			pauseFor(2 * time.Minute)
			groups = append(groups, nodetest.Group(t, []*node.Node{joined}, "scores", cfg)...)
			mustEcho(t, groups[2], keys[:100])
			waitFor(t, "all is where it should be", func() bool { return held(groups) == replicas*len(keys) })
			wantOwnedHeld(t, joined, groups[2], keys)
			mustEcho(t, groups[2], keys)
		})
	}
}

func TestHandoffOfOneGroupIgnoresAnotherThatJoinerLacks(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		keys := testKeys(100)
		for _, name := range []string{"a group of its own", "scores"} {
			g := nodetest.Group(t, nodes, name, node.GroupConfig{})[0]
			mustSetAll(t, g, keys, "v")
		}
		pauseFor(time.Second)
		joined := s.node("")
		g := newGroup(t, joined, "scores", node.GroupConfig{})
		mustJoin(t, joined, nodes[0].Self().GossipAddr)
		nodetest.WaitAgreed(t, append(nodes, joined)...)
		started, moved := time.Now(), ownedOf(joined, keys)
		waitFor(t, "what moved has come", func() bool { return g.Stats().Owned.Entries == moved })
		if took := time.Since(started); took > 10*time.Second {
			t.Errorf("it took %v, as long as a group is offered that the other node does not have", took)
		}
	})
}

func TestFastRollingRestartCausesNoLoads(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(1000)
		nodes, groups, cfg := s.loaded(5, o, keys)
		before := o.calls.Load()
		for i := range nodes {
			name := nodes[i].Self().Name
			if err := nodes[i].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodes[i] = s.restart(name, nodes[(i+1)%len(nodes)].Self().GossipAddr)
			groups[i] = nodetest.Group(t, nodes[i:i+1], "scores", cfg)[0]
		}
		nodetest.WaitAgreed(t, nodes...)
		wantLoads(t, o, before, 0, groups[2], keys)
	})
}

func TestReplicasAreRepairedAfterADeath(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, Replicas: 2})
		keys := testKeys(500)
		mustEcho(t, groups[0], keys)
		before := o.calls.Load()
		for left := 5; left > 2; left-- {
			waitFor(t, "there are two copies of each", func() bool { return held(groups[:left]) == 2*len(keys) })
			nodes[left-1].Close() // without leaving
			nodetest.WaitAgreed(t, nodes[:left-1]...)
		}
		wantLoads(t, o, before, 0, groups[0], keys)
	})
}

func TestReturningOwnershipRestoresNoStaleValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		cfg := node.GroupConfig{}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		keys := testKeys(200)
		set := func(g *node.Group, value string) {
			for _, key := range keys {
				mustSet(t, g, key, value)
			}
		}
		for round := range 3 {
			old, latest := strconv.Itoa(round), strconv.Itoa(round)+" again"
			set(groups[0], old)
			third := s.restart("third", nodes[0].Self().GossipAddr)
			g := newGroup(t, third, "scores", cfg)
			nodetest.WaitAgreed(t, append(nodes, third)...)
			moved := ownedOf(third, keys)
			waitFor(t, "what moved has come", func() bool { return g.Stats().Owned.Entries == moved })
			if round > 0 {
				set(g, latest)
			} else {
				latest = old // the values that the first owners still have come back
			}
			if err := third.Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodetest.WaitAgreed(t, nodes...)
			for _, g := range groups {
				for _, key := range keys {
					mustGet(t, g, key, latest)
				}
			}
		}
	})
}

func TestSetsSurviveMembershipChurn(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		cfg := node.GroupConfig{HotTTL: -1}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		keys := testKeys(300)
		latest := make([]string, len(keys))
		stop := make(chan struct{})
		var writers sync.WaitGroup
		for w := range 3 {
			writers.Go(func() {
				for round := 0; ; round++ {
					for i := w; i < len(keys); i += 3 {
						select {
						case <-stop:
							return
						default:
						}
						value := strconv.Itoa(round)
						if err := groups[w%2].Set(t.Context(), keys[i], node.Value{Data: []byte(value)}); err != nil {
							t.Errorf("Set of %q: %v", keys[i], err) // even if a member has left
							return
						}
						latest[i] = value
						time.Sleep(time.Millisecond)
					}
				}
			})
		}
		for range 3 {
			if err := nodes[3].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodetest.WaitAgreed(t, nodes[:3]...)
			nodes[3] = s.restart("", nodes[0].Self().GossipAddr)
			nodetest.Group(t, nodes[3:], "scores", cfg)
			nodetest.WaitAgreed(t, nodes...)
		}
		close(stop)
		writers.Wait()
		for i, key := range keys {
			if latest[i] != "" { // otherwise, no writer got to it
				mustGet(t, groups[2], key, latest[i])
			}
		}
	})
}

// Here a value waits for a quarter of a second before it is handed over, because the rate is
// limited.
func TestHandoffDoesNotExtendTTL(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		cfg := node.GroupConfig{HotTTL: -1}
		g := nodetest.Group(t, nodes, "scores", cfg)[0]
		keys := testKeys(8)
		for _, key := range keys {
			if err := g.Set(t.Context(), key, node.Value{Data: make([]byte, 512<<10), TTL: time.Hour}); err != nil {
				t.Fatal(err)
			}
		}
		end := time.Now().Add(time.Hour)
		pauseFor(time.Second)
		joined := s.restart("joined", nodes[0].Self().GossipAddr)
		owner := newGroup(t, joined, "scores", cfg)
		waitFor(t, "what moved has come", func() bool {
			return owner.Stats().Owned.Entries == ownedOf(joined, keys) && held([]*node.Group{g, owner}) == len(keys)
		})
		for _, key := range keys {
			const rounded = 10 * time.Millisecond
			left := time.Until(end)
			if h, held := hook.Of(owner).Held(key); held && h.TTL > left+rounded {
				t.Errorf("%q lives %v longer than it did", key, h.TTL-left)
			}
		}
	})
}

// The rate makes a transfer of large values last for a second. Meanwhile other views come.
func TestTransferSurvivesTheNextView(t *testing.T) {
	for name, next := range map[string]func(f *fleet, joiner *pod){
		"another group":     func(f *fleet, joiner *pod) { newGroup(f.t, joiner.Node, "other", node.GroupConfig{}) },
		"another joiner":    func(f *fleet, _ *pod) { f.add(1) },
		"the joiner leaves": func(f *fleet, joiner *pod) { f.leave(joiner) },
		"the sender leaves": func(f *fleet, _ *pod) { f.leave(f.pods()[1]) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				f := newFleet(s, 2, time.Millisecond, map[string]node.GroupConfig{"scores": {HotTTL: -1}})
				g, sender := f.pods()[0].group("scores"), f.pods()[1]
				keys, large := testKeys(120), strings.Repeat("v", 64<<10)
				mustSetAll(t, g, keys, large)
				joiner := f.add(1)[0]
				waitFor(t, "the values are on their way", func() bool { return handoffOf(sender.Node).Progress().Running })
				mustSetAll(t, g, keys[:10], "new")
				if !handoffOf(sender.Node).Progress().Running {
					t.Fatal("the transfer has ended: the test shows nothing")
				}
				next(f, joiner)
				f.awaitComplete()
				var groups []*node.Group
				for _, p := range f.pods() {
					wantOwnedHeld(t, p.Node, p.group("scores"), keys)
					groups = append(groups, p.group("scores"))
				}
				mustGetAll(t, g, keys[:10], "new")
				if n := held(groups); n != len(keys) {
					t.Errorf("%d entries of %d keys", n, len(keys))
				}
			})
		})
	}
}

// With so few entries, each change takes only some round trips of 2 ms.
func TestPlannedChangesUnderLoadDelayNoCall(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(100)
		f := newFleet(s, 3, time.Millisecond, map[string]node.GroupConfig{"scores": {Load: o.load}, "counters": {Replicas: 2}})
		mustEcho(t, f.pods()[0].group("scores"), keys)
		var calls slowest
		var increments [8]atomic.Int64 // the writes of a single counter would queue
		stop := every(5*time.Millisecond, func() {
			defer calls.noteSince(time.Now())
			key, counter := anyOf(keys), rand.N(len(increments))
			f.call("scores", func(g *node.Group) { wantGet(t, g, key, key) })
			f.call("counters", func(g *node.Group) {
				if _, err := g.Update(t.Context(), keys[counter], count(1)); err != nil {
					t.Error(err)
				}
				increments[counter].Add(1)
			})
		})
		leave := func(pods ...*pod) {
			if took := f.leave(pods...); took > 900*time.Millisecond {
				t.Errorf("the leave of %d members took %v", len(pods), took)
			}
		}
		for range 3 { // a deploy
			f.add(1)
			leave(f.pods()[0])
		}
		f.add(3) // a surge
		leave(f.pods()[:3]...)
		leave(f.pods()[1:]...)
		stop()
		wantLoads(t, o, int64(len(keys)), 0, f.pods()[0].group("scores"), keys)
		for i := range increments {
			mustGet(t, f.pods()[0].group("counters"), keys[i], strconv.FormatInt(increments[i].Load(), 10))
		}
		if calls.took > 250*time.Millisecond {
			t.Errorf("the slowest calls took %v", calls.took)
		}
	})
}

func TestMovedKeyLeavesNoOldEntryOrCopy(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(300)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		for _, key := range keys {
			mustSet(t, groups[0], key, "old")
			mustGet(t, groups[1], key, "old")
		}
		joiner := s.node("fourth")
		groups = append(groups, nodetest.Group(t, []*node.Node{joiner}, "scores", node.GroupConfig{})...)
		join(t, joiner, nodes[0])
		for _, key := range keys {
			mustSet(t, groups[3], key, "new")
			for _, g := range groups {
				mustGet(t, g, key, "new")
			}
		}
		time.Sleep(3 * time.Second)
		if n := held(groups); n != len(keys) {
			t.Errorf("%d entries of %d keys", n, len(keys))
		}
		before := requests(groups[3])
		if mustSet(t, groups[3], ownedBy(joiner, "scores", 1)[0], "v"); requests(groups[3]) != before {
			t.Errorf("the joiner still tells %d members of a write", requests(groups[3])-before)
		}
	})
}

// The entries stay at their old owner. The removals must reach them there: the new owner takes its
// memory of them along when it dies.
func TestFormerHolderGetsTheWritesOfItsKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		keys := ownedBy(nodes[1], "scores", 20)
		groups := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})
		mustSetAll(t, groups[0], keys, "v")
		handoffOf(nodes[0]).Stop()
		late := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})[0]
		mustRemove(t, late, keys[1:]...)
		nodes[1].Close()
		nodetest.WaitAgreed(t, nodes[0])
		mustGet(t, groups[0], keys[0], "v")
		for _, key := range keys[1:] {
			mustMiss(t, groups[0], key)
		}
	})
}

func TestLeaveShortOfTimeHandsOffBestEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const few, many = 50, 1000
		load, value := echo().load, strings.Repeat("x", 2<<10)
		f := newFleet(s, 2, 10*time.Millisecond, map[string]node.GroupConfig{
			"a-rows": {Load: load}, "b-rows": {Load: load}, "c-tags": {Load: load, HandOverFirst: true}, "d-sessions": {},
		})
		stayer, leaver := f.pods()[0], f.pods()[1]
		wanted := make(map[string][]string)
		for name, count := range map[string]int{"a-rows": many, "b-rows": many, "c-tags": few, "d-sessions": few} {
			keys := ownedBy(leaver.Node, name, count)
			for _, key := range keys {
				mustSet(t, leaver.group(name), key, value)
			}
			wanted[name] = keys[len(keys)-few:]
		}
		for _, name := range []string{"a-rows", "b-rows"} {
			for _, key := range slices.Repeat(wanted[name], 3) {
				mustGet(t, leaver.group(name), key, value)
			}
		}
		stop := every(time.Millisecond, func() {
			if held([]*node.Group{stayer.group("a-rows"), stayer.group("b-rows")}) > many/2 {
				s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Cut: true} })
			}
		})
		defer stop()
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		if err := leaver.Leave(ctx); err == nil {
			t.Fatal("there was time for all entries")
		}
		for name, keys := range wanted {
			lost := slices.DeleteFunc(keys, func(key string) bool {
				_, ok := hook.Of(stayer.group(name)).Held(key)
				return ok
			})
			if len(lost) > 0 {
				t.Errorf("%s: %d of the %d most valuable entries are lost", name, len(lost), few)
			}
		}
	})
}

// On a busy machine, most replies are much slower than the fastest ones.
func TestUnevenRepliesDoNotMakeALeaveTakeAllItsTime(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		c := newShop(s, 2, 1000, 1, 0)
		c.net.Shape(func(simnet.Path) simnet.Link {
			return simnet.Link{Delay: anyOf([]time.Duration{50 * time.Microsecond, 10 * time.Millisecond})}
		})
		if took := c.leave(c.pods()[1]); took > 3*time.Second {
			t.Errorf("the leave took %v", took)
		}
		c.check()
	})
}
