package integration_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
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
		if _, held := groups[1].Held(keys[1]); !held {
			t.Error("it has dropped a key that was not written")
		}
	})
}

func TestOwnershipJoinerSkipsUnawareMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		seed := s.start(1)[0].Self().GossipAddr
		startDeaf(t, s, "scores", seed)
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

func TestWriteIsBroadcastInMixedVersionCluster(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4, func(i int, cfg *node.Config) { machineOf(cfg).SeemsOld = i == 3 })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		want := func(told uint64, because ...string) {
			t.Helper()
			before := requests(groups[0])
			mustSet(t, groups[0], key, "v")
			stats := nodes[0].Stats()
			if n := requests(groups[0]) - before; n != told || stats.Broadcasts != (told > 0) || !slices.Equal(stats.BroadcastsFor, because) {
				t.Errorf("%d members were told, want %d; it broadcasts: %v, for %q", n, told, stats.Broadcasts, stats.BroadcastsFor)
			}
		}
		want(3, nodes[3].Self().Name)
		mustLeave(t, nodes[3])
		time.Sleep(25 * time.Second)
		want(2)
		time.Sleep(10 * time.Second)
		want(0)
		mustBorrow(t, groups[1], key, "v")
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

// TestUpdatesFailWhileAMemberWouldLoseTheFlags lets a member of an earlier release join. Such a
// member knows neither updates nor the question for its ring.
func TestUpdatesFailWhileAMemberWouldLoseTheFlags(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := testKeys(30)
		for _, key := range keys {
			increment(t, groups, key, 2)
		}
		leave := s.oldMember(nodes[0].Self().GossipAddr)
		waitFor(t, "the old member is known", func() bool { return len(nodes[0].Members()) == 3 && len(nodes[1].Members()) == 3 })
		for _, g := range groups {
			for _, key := range keys {
				_, err := g.Update(t.Context(), key, count(1))
				if !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), "earlier release") {
					t.Fatalf("with an old member: %v", err)
				}
			}
			mustSet(t, g, "Tom", "630")
			mustGet(t, g, "Tom", "630")
		}
		leave()
		waitFor(t, "the old member has left", func() bool { return len(nodes[0].Members()) == 2 && len(nodes[1].Members()) == 2 })
		for _, key := range keys {
			increment(t, groups, key, 2)
		}
	})
}

// oldMember starts a member that answers requests as earlier releases do, and lets it join.
func (s simulation) oldMember(seed string) (leave func()) {
	s.t.Helper()
	l := s.listen()
	server := transport.NewServer(transport.ServerConfig{Handler: oldHandler{}, Member: "old"})
	server.Start(l)
	s.t.Cleanup(func() { server.Close() })
	old, err := membership.Start(membership.Config{Name: "old", HTTPAddr: l.Addr().String(), Bind: "127.0.0.1:0", Network: s.net.Host(loopback)})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { old.Close() })
	if err := old.Join(s.t.Context(), seed); err != nil {
		s.t.Fatal(err)
	}
	return func() {
		if err := old.Leave(s.t.Context()); err != nil {
			s.t.Error(err)
		}
		old.Close()
	}
}

// oldHandler holds nothing, and refuses what the first release did not know.
type oldHandler struct{}

// Serve implements transport.Handler.
func (oldHandler) Serve(_ context.Context, r transport.Request) transport.Response {
	switch {
	case r.Op == transport.Update, r.Op == transport.Order:
		return transport.Response{Code: transport.BadRequest, Text: "no such operation"}
	case r.Group != "scores":
		return transport.Response{Code: transport.UnknownGroup}
	case r.Op == transport.Get:
		return transport.Response{Code: transport.NotCached}
	}
	return transport.Response{Version: max(r.Version, r.Sent, 1)}
}

// MaxValueBytes implements transport.Handler.
func (oldHandler) MaxValueBytes(string) (int, bool) { return 1 << 20, true }
