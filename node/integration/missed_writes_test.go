package integration_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestMissedWritesPausedNodeHandsOffNoRemovedKey(t *testing.T) {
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
				mustGetAll(t, groups[2], keys, "0")
				removed, kept := keys[:100], keys[100:]
				forgottenByAll(nodes[0], nodes[1], nodes[2])
				mustRemove(t, groups[0], removed...)
				state.Store(1)
				s.wake(nodes[2], time.Hour)
				newOwners, served := nodes[:2], groups[:2]
				if leaves {
					mustLeave(t, nodes[2])
				} else {
					fourth := s.restart("fourth", nodes[0].Self().GossipAddr)
					newOwners, served = []*node.Node{fourth}, nodetest.Group(t, []*node.Node{fourth}, "scores", cfg)
					seeAll(nodes[0])
					seeAll(nodes[1])
				}
				for i, owner := range newOwners {
					for _, key := range kept {
						if owner.Owners("scores", key, 1)[0].Name == owner.Self().Name {
							waitFor(t, "what was kept is handed over", func() bool { _, held := hook.Of(served[i]).Held(key); return held })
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

// The owner never receives the write.
func TestMissedWritesLostWriteHidesValueTemporarily(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		invalidateLocally(groups[1], key)
		mustMiss(t, groups[1], key)
		time.Sleep(61 * time.Second)
		mustGet(t, groups[1], key, "v")
	})
}

func TestMissedWritesReachStaticListMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		keys := ownedBy(nodes[0], "scores", 2)
		mustSetAll(t, groups[0], keys, "v")
		stopped.stop()
		for _, key := range []string{"so that it counts as silent", keys[0]} {
			if err := groups[0].Remove(t.Context(), key); err == nil {
				t.Error("the removal has reached a member that is stopped")
			}
		}
		stopped.resume()
		time.Sleep(10 * time.Second)
		mustMiss(t, groups[1], keys[0])
		if _, held := hook.Of(groups[1]).Held(keys[1]); !held {
			t.Error("it has dropped a key that was not written")
		}
	})
}

func TestOwnershipJoinerSkipsUnawareMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		seed := s.start(1)[0].Self().GossipAddr
		deaf := s.restart("deaf", seed)
		newGroup(t, deaf, "scores", node.GroupConfig{})
		time.Sleep(aWhile)
		seeAll(deaf) // it ignores later gossip
		n := s.restart("third", seed)
		if time.Sleep(4 * time.Second); !isJoining(n) {
			t.Error("it stores values, and not all know it")
		}
		if time.Sleep(2 * time.Second); isJoining(n) {
			t.Error("it waits for ever")
		}
	})
}

func TestMissedWritesAreRepairedFromJournal(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		_, groups, key := removeAt(t, s, forgottenByAll)
		waitFor(t, "the third one gets the write", func() bool {
			v, err := groups[2].Get(t.Context(), key)
			return err == nil && v.String() == "1"
		})
	})
}

// Here the owner stands still, and the others go on without it. When it continues, it still takes
// itself for the owner.
func TestOwnershipPausedOwnerIsFenced(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		key := ownedBy(nodes[2], "scores", 1)[0]
		increment(t, groups, key, 5)
		for _, n := range nodes[:2] {
			seeGone(n, nodes[2])
			time.AfterFunc(time.Second, func() { seeAll(n) })
		}
		increment(t, groups[:2], key, 5)
		s.wake(nodes[2], time.Hour)
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 5 * time.Millisecond} })
		var all sync.WaitGroup
		for _, g := range groups {
			all.Go(func() {
				for range 100 {
					mustUpdate(t, g, key, count(1))
				}
			})
		}
		all.Wait()
		for _, g := range groups {
			mustGet(t, g, key, "310")
		}
	})
}
