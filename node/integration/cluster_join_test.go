package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestNodeWithDuplicateNameOwnsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		a := s.node("a")
		b := s.restart("b", a.Self().GossipAddr)
		second := s.node("b")
		nodetest.WaitAgreed(t, a, b)
		var taken *node.NameTakenError
		waitFor(t, "it learns whose the name is", func() bool {
			return errors.As(second.Join(t.Context(), a.Self().GossipAddr), &taken) && taken.Holder == b.Self().GossipAddr
		})
		if members := second.Members(); len(members) != 2 || members[1] != b.Self() {
			t.Fatalf("the node sees %v, want the name's holder in its place", members)
		}
		o := echo()
		groups := nodetest.Group(t, []*node.Node{a, b, second}, "scores", node.GroupConfig{Load: o.load})
		time.Sleep(time.Second) // a client of a cluster polls for its views
		mustEcho(t, groups[2], testKeys(100))
		if loads := groups[2].Stats().OriginLoads; loads != 0 {
			t.Errorf("the node that owns nothing loaded %d keys", loads)
		}
		if err := second.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		if got := len(a.Members()); got != 2 || len(b.Members()) != 2 {
			t.Errorf("the cluster was disturbed: %v", a.Members())
		}
	})
}

// The others wrote while the node was alone, and do not send it later writes either.
func TestNodeWithDuplicateNameServesNothingStale(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := testKeys(100)
		second, alone := s.usedAlone(nodes[1].Self().Name, groups[0], keys)
		var taken *node.NameTakenError
		if err := second.Join(t.Context(), nodes[0].Self().GossipAddr); !errors.As(err, &taken) {
			t.Errorf("Join: %v", err)
		}
		for round := range 20 {
			mustGetAll(t, alone, keys, "new")
			mustSet(t, groups[round%3], keys[round], "new")
			time.Sleep(time.Second)
		}
		for _, key := range keys {
			mustSet(t, groups[0], key, "newest")
			mustGet(t, alone, key, "newest")
		}
	})
}

// stray starts a node that advertises an address at which there is no node.
func (s simulation) stray(logs *logBuffer) *node.Node {
	s.t.Helper()
	cfg := node.Config{Name: "stray", Gossip: "127.0.0.1:0", Advertise: "10.9.9.9:80", Insecure: true, Logger: zerolog.New(logs)}
	s.over(0, &cfg)
	return newNode(s.t, cfg)
}

// With a single other member, no third one can tell which of the two is at fault.
func TestUnreachableNodeHarmsNoMember(t *testing.T) {
	for _, tt := range testenv.First(2, []struct {
		members int
		older   bool // the node that nobody reaches has started first
	}{{1, true}, {2, false}, {1, false}, {3, false}}) {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var logs logBuffer
				var stray *node.Node
				if tt.older {
					stray = s.stray(&logs)
					time.Sleep(time.Second)
				}
				members := tt.members
				nodes := s.start(members)
				o := echo()
				kept := nodetest.Group(t, nodes, "kept", node.GroupConfig{})
				loaded := nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: o.load, HotTTL: -1})
				keys := testKeys(200)
				mustSetAll(t, kept[0], keys, "first")
				ring := nodes[0].Stats().RingHash

				if !tt.older {
					time.Sleep(time.Second)
					stray = s.stray(&logs)
				}
				if err := stray.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
					t.Error(err)
				}
				strays := newGroup(t, stray, "kept", node.GroupConfig{})
				nodetest.Group(t, []*node.Node{stray}, "loaded", node.GroupConfig{Load: o.load})
				for round := range 20 {
					time.Sleep(time.Second)
					for i, key := range keys {
						mustGet(t, kept[i%members], key, "first")
						mustGet(t, loaded[(i+round)%members], key, key)
					}
					mustSet(t, kept[round%members], "written", fmt.Sprint(round))
					mustGet(t, kept[0], "written", fmt.Sprint(round))
					if got := nodes[0].Stats().RingHash; got != ring {
						t.Fatalf("the ring has changed after %d s: %v", round+1, nodes[0].Members())
					}
				}
				// At the moment at which the first two members meet, they do not keep what they
				// load.
				if n := o.calls.Load(); n > int64(len(keys)) {
					t.Errorf("%d loads of %d keys", n, len(keys))
				}
				if !strings.Contains(logs.String(), "other members cannot reach this member at 10.9.9.9:80") {
					t.Errorf("it does not say that it cannot be reached: %s", logs.String())
				}

				if members == 1 { // a member that has always been alone shows its view to nobody
					wantNoQuorum(t, "Set", strays.Set(t.Context(), "written", node.Value{}))
					return
				}
				// The node serves its own callers through the others, and stores nothing.
				mustGet(t, strays, keys[0], "first")
				mustSet(t, strays, "written", "by the stray")
				mustGet(t, kept[0], "written", "by the stray")
				mustSet(t, kept[0], "written", "last")
				mustGet(t, strays, "written", "last")
				if held, ok := hook.Of(strays).Held("written"); ok {
					t.Errorf("it holds %+v", held)
				}
				if self := stray.Self(); !self.Unreached {
					t.Errorf("it takes itself for reached: %+v", self)
				}
			})
		})
	}
}

func TestSetsSurviveFirstJoins(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})[0]
		second := s.node("")
		nodetest.Group(t, []*node.Node{second}, "scores", node.GroupConfig{Replicas: 2})
		came := make(chan struct{})
		go func() {
			defer close(came)
			if err := second.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
				t.Error(err)
			}
		}()
		var keys []string
		for here := false; !here; {
			select {
			case <-came:
				here = true
			case <-time.After(time.Millisecond):
				key := "key:" + strconv.Itoa(len(keys))
				mustSet(t, g, key, key)
				keys = append(keys, key)
			}
		}
		mustEcho(t, g, keys)
	})
}

// A node that has just met others has no view of them until it is clear whether it will be on the
// ring itself.
func TestJoinerAsksPeersBeforeEnteringRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		keys := testKeys(100)
		loaded := nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: o.load, HotTTL: -1})
		mustEcho(t, loaded[0], keys)
		cfg := node.Config{Name: "stray", Gossip: "127.0.0.1:0", Advertise: "10.9.9.9:80", Insecure: true}
		s.over(0, &cfg)
		stray := newNode(t, cfg)
		strays := newGroup(t, stray, "loaded", node.GroupConfig{Load: o.load})
		moment, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := stray.Join(moment, nodes[0].Self().GossipAddr); err != nil {
			t.Error(err)
		}
		for _, key := range keys {
			mustGet(t, strays, key, key)
			time.Sleep(10 * time.Millisecond)
		}
		if n := o.calls.Load(); n > int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestAColdStartDoesNotStormTheOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const nodes, maxLoads = 5, 4
		var running, most atomic.Int64
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			now := running.Add(1)
			defer running.Add(-1)
			for old := most.Load(); now > old && !most.CompareAndSwap(old, now); old = most.Load() {
			}
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Millisecond)
		}}
		keys := testKeys(200)
		var started []*node.Node
		var callers sync.WaitGroup
		for range nodes {
			n := s.node("")
			started = append(started, n)
			g := nodetest.Group(t, started[len(started)-1:], "scores", node.GroupConfig{Load: o.load, MaxLoads: maxLoads})[0]
			for range 16 { // they begin before the nodes know each other
				callers.Go(func() {
					for _, key := range keys {
						wantGet(t, g, key, key)
					}
				})
			}
		}
		for _, n := range started[1:] {
			mustJoin(t, n, started[0].Self().GossipAddr)
		}
		nodetest.WaitAgreed(t, started...)
		callers.Wait()
		if n := most.Load(); n > nodes*maxLoads {
			t.Errorf("%d loads ran at once, of %d allowed on each of %d nodes", n, maxLoads, nodes)
		}
		if n := o.calls.Load(); n > int64(nodes*len(keys)) {
			t.Errorf("%d loads of %d keys by %d nodes", n, len(keys), nodes)
		}
	})
}

// A node without seeds serves alone, until it joins others.
func TestStandaloneNodeServesNothingStaleAfterJoin(t *testing.T) {
	for _, members := range []int{1, 2, 3} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(members)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
				time.Sleep(time.Second)
				keys := testKeys(100)
				late, alone := s.usedAlone("late", groups[0], keys)
				if err := late.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
					t.Error(err)
				}
				for range 20 {
					mustGetAll(t, alone, keys, "new")
					time.Sleep(500 * time.Millisecond)
				}
			})
		})
	}
}

func TestMembersThatStartAloneAcceptHandoff(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(300)
		nodes, groups, cfg := s.loaded(3, o, keys)
		before := o.calls.Load()
		for i := range nodes {
			if err := nodes[i].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodes[i] = s.node(nodes[i].Self().Name)
			groups[i] = nodetest.Group(t, nodes[i:i+1], "scores", cfg)[0]
			if err := nodes[i].Join(t.Context(), nodes[(i+1)%len(nodes)].Self().GossipAddr); err != nil {
				t.Error(err)
			}
			nodetest.WaitAgreed(t, nodes...)
			time.Sleep(time.Second)
		}
		wantLoads(t, o, before, 0, groups[0], keys)
	})
}
