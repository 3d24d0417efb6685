package node_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestANodeThatWasPausedHandsNothingOverThatWasRemovedMeanwhile(t *testing.T) {
	for name, leaves := range map[string]bool{"to one that joins": false, "as it leaves": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(3)
				var state atomic.Int64
				cfg := node.GroupConfig{HotTTL: -1, Load: func(context.Context, string) (node.Value, error) {
					return node.Value{Data: []byte(strconv.FormatInt(state.Load(), 10))}, nil
				}}
				groups := nodetest.Group(t, nodes, "scores", cfg)
				keys := ownedBy(nodes[2], "scores", 200)
				for _, key := range keys {
					mustGet(t, groups[2], key, "0")
				}
				removed, kept := keys[:100], keys[100:]
				forgottenByAll(nodes[0], nodes[1], nodes[2])
				if err := groups[0].Remove(t.Context(), removed...); err != nil {
					t.Fatal(err)
				}
				state.Store(1)
				s.wake(nodes[2], time.Hour)
				newOwners, served := nodes[:2], groups[:2]
				if leaves {
					if err := nodes[2].Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
				} else {
					fourth := s.restart("fourth", nodes[0].Self().GossipAddr)
					newOwners, served = []*node.Node{fourth}, nodetest.Group(t, []*node.Node{fourth}, "scores", cfg)
					seeAll(nodes[0])
					seeAll(nodes[1])
				}
				for i, owner := range newOwners {
					for _, key := range kept {
						if owner.Owners("scores", key, 1)[0].Name == owner.Self().Name {
							waitFor(t, "what was kept is handed over", func() bool { _, held := served[i].Held(key); return held })
							mustGet(t, served[i], key, "0")
						}
					}
					for _, key := range removed {
						if owner.Owners("scores", key, 1)[0].Name == owner.Self().Name {
							mustGet(t, served[i], key, "1")
						}
					}
				}
			})
		})
	}
}

// forgottenByAll makes two nodes forget a third one, so that it gets no writes. It first waits, so
// that this is later than all that happened before.
func forgottenByAll(first, second, third *node.Node) {
	time.Sleep(time.Millisecond)
	seeGone(first, third)
	seeGone(second, third)
}

// Seeds may be down when a node starts. It then serves alone, until it finds them.
func TestANodeThatWasUsedAloneServesNothingOldAfterJoining(t *testing.T) {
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
					for _, key := range keys {
						mustGet(t, alone, key, "new")
					}
					time.Sleep(500 * time.Millisecond)
				}
			})
		})
	}
}

func TestMembersThatWereUsedAloneForAMomentTrustWhatTheyAreGiven(t *testing.T) {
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
			mustSet(t, groups[i], "another key", "alone")
			if err := nodes[i].Join(t.Context(), nodes[(i+1)%len(nodes)].Self().GossipAddr); err != nil {
				t.Error(err)
			}
			nodetest.WaitAgreed(t, nodes...)
			time.Sleep(time.Second)
		}
		wantLoads(t, o, before, 0, groups[0], keys)
	})
}

// startDeaf starts a member with an empty group. The others know it, but it knows no other member
// until listen is called.
func startDeaf(t testing.TB, s simulation, group, seed string) (listen func()) {
	t.Helper()
	serves := s.node("")
	if _, err := serves.NewGroup(group, node.GroupConfig{}); err != nil {
		t.Fatal(err)
	}
	deaf := make(chan struct{})
	listen = sync.OnceFunc(func() { close(deaf) })
	c, err := membership.Start(membership.Config{
		Name: "deaf", HTTPAddr: serves.Self().HTTPAddr, Bind: "127.0.0.1:0", OnSnapshot: func(membership.Snapshot) { <-deaf },
		Network: s.net.Host(loopback),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listen(); c.Close() })
	if err := c.Join(t.Context(), seed); err != nil {
		t.Fatal(err)
	}
	return listen
}

func TestAWriteThatTheOwnerNeverGotDoesNotHideItsValueForEver(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		groups[1].InvalidateHere(key)
		mustMiss(t, groups[1], key)
		time.Sleep(61 * time.Second)
		mustGet(t, groups[1], key, "v")
	})
}

func TestAListedMemberGetsTheWritesThatItHasMissed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		keys := ownedBy(nodes[0], "scores", 2)
		for _, key := range keys {
			mustSet(t, groups[0], key, "v")
		}
		stopped.stop()
		for _, key := range []string{"so that it counts as silent", keys[0]} {
			if err := groups[0].Remove(t.Context(), key); err == nil {
				t.Error("the removal has reached a member that is stopped")
			}
		}
		stopped.resume()
		time.Sleep(10 * time.Second)
		mustMiss(t, groups[1], keys[0])
		if _, held := groups[1].Held(keys[1]); !held {
			t.Error("it has dropped a key that was not written")
		}
	})
}

func TestAJoinerGoesOnWithoutAMemberThatNeverHearsOfIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		seed := s.start(1)[0].Self().GossipAddr
		startDeaf(t, s, "scores", seed)
		n := s.restart("third", seed)
		if time.Sleep(4 * time.Second); !n.IsJoining() {
			t.Error("it stores values, and not all know it")
		}
		if time.Sleep(2 * time.Second); n.IsJoining() {
			t.Error("it waits for ever")
		}
	})
}
