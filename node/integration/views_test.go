package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// bothDiscoveries runs a test with gossip, and with a static member list.
func bothDiscoveries(t *testing.T, test func(t *testing.T, c *site, discovery func(*node.Config))) {
	t.Helper()
	for name, discovery := range map[string]func(*node.Config){"gossip": func(*node.Config) {}, "list": withoutGossip} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) { test(t, c, discovery) })
		})
	}
}

// checkReads has members invalidate and read all rows, until stop. No Get may return a number from
// before an invalidation that has succeeded. stop counts those.
func (c *site) checkReads(all []*resident) (stop func() (invalidations int64)) {
	var succeeded, turn atomic.Int64
	least := make([]atomic.Int64, len(c.keys))
	stopWrites := every(37*time.Millisecond, func() {
		i := int(turn.Add(1)) % len(c.keys)
		number := c.number.Add(1)
		if anyOf(all).rows.Remove(c.t.Context(), c.keys[i]) == nil {
			succeeded.Add(1)
			least[i].Store(max(least[i].Load(), number))
		}
	})
	stopReads := every(time.Duration(testenv.Size(400, 130))*time.Millisecond, func() {
		inParallel(all, func(r *resident) {
			wants := make([]int64, len(c.keys))
			for i := range wants {
				wants[i] = least[i].Load()
			}
			values, _ := r.rows.GetMany(c.t.Context(), c.keys)
			for i, key := range c.keys {
				v, found := values[key]
				if got, _ := strconv.ParseInt(v.String(), 10, 64); found && got < wants[i] && !c.t.Failed() {
					c.t.Errorf("%s returned %d for %s after the invalidation of %d", r.Self().Name, got, key, wants[i])
				}
			}
		})
	})
	return func() int64 {
		stopWrites()
		stopReads()
		return succeeded.Load()
	}
}

func TestNoPartitionCausesAStaleRead(t *testing.T) {
	cuts := map[string]func(from, to byte) bool{
		"two sides":         func(from, to byte) bool { return (from < 3) != (to < 3) },
		"one way, inbound":  func(from, to byte) bool { return from >= 3 && to < 3 },
		"one way, outbound": func(from, to byte) bool { return from < 3 && to >= 3 },
		"a bridge":          func(from, to byte) bool { return from != 3 && to != 3 && (from < 3) != (to < 3) },
	}
	for name, isCut := range testenv.Only(cuts, "two sides") {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				all := c.cluster(5)
				stop := c.checkReads(all)
				time.Sleep(time.Second)
				c.net.Cut(func(from, to netip.Addr) bool { return isCut(from.As4()[3], to.As4()[3]) })
				time.Sleep(9 * time.Second)
				c.net.Cut(nil)
				time.Sleep(4 * time.Second)
				if invalidations := stop(); invalidations < 50 {
					t.Errorf("only %d invalidations succeeded", invalidations)
				}
				c.wantCluster(10*time.Second, all...)
			})
		})
	}
}

func TestMinorityReadsThroughWhileTheMajorityWorks(t *testing.T) {
	bothDiscoveries(t, func(t *testing.T, c *site, discovery func(*node.Config)) {
		all := c.cluster(3, discovery)
		lone, rest := all[0], all[1:]
		c.isolate(lone)
		c.wantCluster(8*time.Second, rest...)
		time.Sleep(5 * time.Second)
		c.wantAllKept(rest...)
		c.wantNoQuorum(lone)
		wantReadiness(t, true, 0, nodesOf(all)...)
		wantListed(t, lone.Node, node.Problem{
			Kind: node.ProblemNoQuorum, Critical: true, Message: rest[0].Self().Name + ", " + rest[1].Self().Name, Remedy: "members forget",
		})

		c.number.Add(1)
		mustRemove(t, rest[0].rows, c.keys...)
		mustSetAll(t, rest[0].sessions, c.keys, "new")
		c.wantRowLoads(len(c.keys), rest...)
		c.net.Cut(nil)
		c.wantCluster(5*time.Second, all...)
		c.wantRowLoads(0, all...)
		c.wantSessions("new", all...)
	})
}

func TestReadingThroughSharesAndLimitsLoads(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(2)
		c.isolate(all[0])
		time.Sleep(5 * time.Second)
		before := c.loads.Load()
		var callers sync.WaitGroup
		for i := range 300 {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 10 * time.Microsecond)
				want := c.number.Add(1)
				v, err := all[0].rows.Get(t.Context(), c.keys[i%10])
				if got, _ := strconv.ParseInt(v.String(), 10, 64); err != nil || got < want {
					t.Errorf("got %d, %v; want a load that began after the call, with %d at least", got, err, want)
				}
			})
		}
		callers.Wait()
		if loads, peak := c.loads.Load()-before, c.peak.Load(); loads > 20 || peak > siteMaxLoads {
			t.Errorf("%d loads, and %d at a time; want at most two for each of 10 keys, and %d", loads, peak, siteMaxLoads)
		}
	})
}

func TestTypedGroupsReadThrough(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		r, loads := c.start(1, withMinMembers(2)), 0
		numbers, err := node.NewTypedGroup(r.Node, "numbers", node.GroupConfig{}, node.JSON[int](), node.TypedOrigin[int]{
			Load: func(context.Context, string) (int, time.Duration, error) {
				loads++
				return loads, 0, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		one, errOfOne := numbers.Get(t.Context(), "k")
		many, errOfMany := numbers.GetMany(t.Context(), []string{"k"})
		if one != 1 || many["k"] != 2 || errOfOne != nil || errOfMany != nil {
			t.Errorf("got %d, %v and %v, %v; want one load for each call", one, errOfOne, many, errOfMany)
		}
		wantNoQuorum(t, "Set", numbers.Set(t.Context(), "k", 7, 0))
		wantNoQuorum(t, "Remove", numbers.Remove(t.Context(), "k"))
	})
}

func TestCallsFailSoonAfterAPartitionBegins(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		lone := c.cluster(3)[0]
		c.isolate(lone)
		began := time.Now()
		inParallel(c.keys, func(key string) {
			wantNoQuorum(t, "Set", lone.sessions.Set(t.Context(), key, node.Value{}))
		})
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the calls took %v", took)
		}
	})
}

func TestInvalidationsOutlastTheLackOfAMajority(t *testing.T) {
	for name, test := range map[string]struct {
		others int
		apart  time.Duration
	}{
		"for minutes":             {apart: time.Duration(testenv.Size(130, 900)) * time.Second},
		"too many become a purge": {others: 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				all := c.cluster(3)
				rows := all[0].rows
				c.isolate(all[0])
				time.Sleep(5 * time.Second)
				c.number.Add(1)
				for _, key := range testKeys(test.others) { // together, they exceed the memory for them
					wantNoQuorum(t, "Remove", rows.Remove(t.Context(), key+strings.Repeat("k", 4000)))
				}
				for _, key := range c.keys {
					wantNoQuorum(t, "Remove", rows.Remove(t.Context(), key))
				}
				time.Sleep(test.apart)
				c.net.Cut(nil)
				c.within(10*time.Second, "no invalidation is pending", func() bool { return rows.Stats().PendingRemovals == 0 })
				c.wantCluster(10*time.Second, all...) // until then, the member reads through
				c.wantRowLoads(len(c.keys), all...)
				if abandoned := rows.Stats().AbandonedRemovals; abandoned > 0 {
					t.Errorf("%d invalidations were abandoned", abandoned)
				}
			})
		})
	}
}

func TestLeaveWithoutAMajorityWaitsOnlyBriefly(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		lone := c.cluster(3)[0]
		c.isolate(lone)
		time.Sleep(5 * time.Second)
		wantNoQuorum(t, "Remove", lone.rows.Remove(t.Context(), "k"))
		began := time.Now()
		if err := lone.Leave(t.Context()); err != nil && !errors.Is(err, node.ErrEntriesLost) {
			t.Error(err)
		}
		if took, abandoned := time.Since(began), lone.rows.Stats().AbandonedRemovals; took > 5*time.Second || abandoned != 1 {
			t.Errorf("Leave took %v, and reports %d abandoned invalidations", took, abandoned)
		}
	})
}

func TestKeysOfAFailedMemberWorkAgainSoon(t *testing.T) {
	for name, test := range map[string]struct {
		fail  func(*site, ...*resident)
		limit time.Duration
	}{
		"killed": {func(_ *site, some ...*resident) { crash(some...) }, 3 * time.Second},
		"silent": {(*site).vanish, 5 * time.Second},
	} {
		for failed := range 2 { // the leader, and another member
			t.Run(fmt.Sprint(name, failed), func(t *testing.T) {
				onSite(t, func(t *testing.T, c *site) {
					all := c.cluster(3)
					test.fail(c, all[failed])
					rest, began := slices.Delete(all, failed, failed+1), time.Now()
					inParallel(c.keys, func(key string) {
						for rest[0].sessions.Set(t.Context(), key+"/new", node.Value{}) != nil && time.Since(began) < time.Minute {
							time.Sleep(10 * time.Millisecond)
						}
					})
					if took := time.Since(began); took > test.limit {
						t.Errorf("the writes took %v, want at most %v", took, test.limit)
					}
					c.wantAllKept(rest...)
				})
			})
		}
	}
}

// No view is decided meanwhile, so nobody can have missed a write.
func TestMembersThatAreAllApartKeepTheirEntries(t *testing.T) {
	for _, apart := range []time.Duration{3 * time.Second, 20 * time.Second} {
		bothDiscoveries(t, func(t *testing.T, c *site, discovery func(*node.Config)) {
			all := c.cluster(3, discovery)
			c.net.Cut(func(from, to netip.Addr) bool { return from != to })
			time.Sleep(apart)
			c.net.Cut(nil)
			c.wantCluster(10*time.Second, all...)
			c.wantAllKept(all...)
		})
	}
}

func TestLateLeaseOnlyDelaysCalls(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(2)
		c.isolate(all[0])
		time.Sleep(2200 * time.Millisecond)
		if all[0].view().HasLease {
			t.Fatal("the lease has not ended")
		}
		time.AfterFunc(300*time.Millisecond, func() { c.net.Cut(nil) })
		c.wantAllKept(all...)
	})
}

func TestOneFaultyMemberCostsOnlyItself(t *testing.T) {
	for name, fault := range map[string]func(*site, *resident){
		"cannot dial out": func(_ *site, r *resident) { r.firewall.reject() },
		"starved": func(c *site, r *resident) {
			c.net.Shape(func(p simnet.Path) simnet.Link {
				if p.From == hostIP(r.host) {
					return simnet.Link{Delay: 4 * time.Second}
				}
				return simnet.Link{Delay: time.Millisecond}
			})
		},
	} {
		for faulty := range 2 { // the leader, and another member
			t.Run(fmt.Sprint(name, faulty), func(t *testing.T) {
				bothDiscoveries(t, func(t *testing.T, c *site, discovery func(*node.Config)) {
					all := c.cluster(3, discovery)
					fault(c, all[faulty])
					rest := slices.Delete(all, faulty, faulty+1)
					c.wantCluster(9*time.Second, rest...)
					number := rest[0].view().Number
					for range 10 {
						time.Sleep(2 * time.Second)
						c.wantAllKept(rest...)
						mustSet(t, rest[0].sessions, "written", "v")
						wantReadiness(t, true, 0, nodesOf(rest)...)
					}
					if more := rest[0].view().Number - number; more > 0 {
						t.Errorf("%d more views were decided", more)
					}
				})
			})
		}
	}
}

func TestPlannedChangesWaitForNoTimerAndReloadNothing(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		publish(t, 1, 2, 3)
		all := c.cluster(3, withSeedName)
		quickly := func(what string, change func()) {
			var writes slowest
			staying, began := all[len(all)-1], time.Now()
			stop := every(5*time.Millisecond, func() {
				defer writes.noteSince(time.Now())
				if err := staying.sessions.Set(t.Context(), anyOf(c.keys), node.Value{Data: []byte("old")}); err != nil {
					t.Error(err)
				}
			})
			change()
			c.wantCluster(time.Minute, all...)
			stop()
			if took := time.Since(began); took > time.Second || writes.took > 50*time.Millisecond {
				t.Errorf("%s took %v, and a write %v", what, took, writes.took)
			}
			c.wantAllKept(all...)
		}
		leave := func() {
			mustLeave(t, all[0].Node)
			all = all[1:]
		}
		for host := 4; host <= 6; host++ {
			publish(t, host-3, host-2, host-1, host)
			quickly("a join", func() { all = append(all, c.start(host)) })
			quickly("a leave", leave)
		}
		quickly("scaling to two", leave)
		quickly("scaling to one", leave)
	})
}

func TestMembersWithoutALoaderOwnNoKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o, keys := s.start(3), echo(), testKeys(30)
		readers := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})
		loading := newGroup(t, nodes[0], "scores", node.GroupConfig{Load: o.load})
		for _, g := range readers {
			mustEcho(t, g, keys)
		}
		if got := held([]*node.Group{loading}); got != len(keys) || held(readers) > 0 || int(o.calls.Load()) != len(keys) {
			t.Errorf("the member with the loader holds %d keys and the others %d, after %d loads", got, held(readers), o.calls.Load())
		}
		mustLeave(t, nodes[0])
		mustSetAll(t, readers[0], keys, "set")
		mustGetAll(t, readers[1], keys, "set")
	})
}

func TestManyGroupsMakeFewViews(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(2)
		number, began := all[0].view().Number, time.Now()
		var last *node.Group
		for i := range 1000 {
			last = newGroup(t, all[1].Node, fmt.Sprint("group-", i), node.GroupConfig{})
		}
		mustSet(t, last, "k", "v")
		if views, took := all[0].view().Number-number, time.Since(began); views > 20 || took > time.Second {
			t.Errorf("%d views in %v", views, took)
		}
	})
}

func TestMinMembersIsAFurtherFloor(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(3, withMinMembers(3))
		mustLeave(t, all[2].Node)
		rest := all[:2]
		time.Sleep(5 * time.Second)
		c.wantNoQuorum(rest...)
		wantReadiness(t, false, 0, nodesOf(rest)...)
		for _, r := range rest {
			if err := r.SetMinMembers(2); err != nil || r.Stats().MinMembers != 2 {
				t.Errorf("SetMinMembers returns %v, and Stats.MinMembers is %d", err, r.Stats().MinMembers)
			}
		}
		c.wantAllKept(rest...)
		wantReadiness(t, true, 0, nodesOf(rest)...)
	})
}

func TestMinMembersOfOneLetsAMinorityFound(t *testing.T) {
	bothDiscoveries(t, func(t *testing.T, c *site, discovery func(*node.Config)) {
		all := c.cluster(3, discovery, withMinMembers(1))
		lone, rest := all[0], all[1:]
		c.isolate(lone)
		c.wantCluster(10*time.Second, lone)
		c.wantCluster(10*time.Second, rest...)
		c.wantRowLoads(len(c.keys), lone, lone)
		c.wantAllKept(rest...)

		c.number.Add(1)
		mustRemove(t, lone.rows, c.keys...)
		c.net.Cut(nil)
		c.wantCluster(10*time.Second, all...)
		c.wantRowLoads(len(c.keys), all...)
		c.wantSessions("old", all...)
	})
}

func TestMinMembersIsChecked(t *testing.T) {
	wantRefused := func(t *testing.T, err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	wantRefused(t, node.Config{MinMembers: -1}.Check(), "MinMembers must not be negative")
	wantRefused(t, node.Config{MinMembers: 4, MaxMembers: 3}.Check(), "MinMembers must not exceed MaxMembers (3)")
	n := newNode(t, node.Config{})
	wantRefused(t, n.SetMinMembers(-1), "must not be negative")
	wantRefused(t, n.SetMinMembers(node.MaxMembers+1), "must not exceed")
	n.Close()
	if err := n.SetMinMembers(0); !errors.Is(err, node.ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
}

func TestMemberThatTheListsOmitLeaves(t *testing.T) {
	for omitted := range 2 { // the leader, and another member
		onSite(t, func(t *testing.T, c *site) {
			all := c.cluster(3, withoutGossip)
			gone := all[omitted]
			rest := slices.Delete(all, omitted, omitted+1)
			setPeers(t, nodesOf(rest))
			c.wantCluster(500*time.Millisecond, rest...)
			c.wantAllKept(rest...)

			c.number.Add(1)
			mustRemove(t, rest[0].rows, c.keys...)
			c.wantRows(gone)
			all = append(rest, gone)
			setPeers(t, nodesOf(all))
			c.wantCluster(5*time.Second, all...)
			c.wantSessions("old", all...)
		})
	}
}

func TestHighestReplicaCountAppliesToAll(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		keys := testKeys(60)
		var groups []*node.Group
		for i, n := range s.start(4) {
			groups = append(groups, newGroup(t, n, "scores", node.GroupConfig{Replicas: []int{1, 3, 1, 2}[i]}))
		}
		mustSetAll(t, groups[0], keys, "v")
		if got := held(groups); got != 3*len(keys) {
			t.Errorf("the members hold %d entries of %d keys", got, len(keys))
		}
		groups[1].Close()
		groups = slices.Delete(groups, 1, 2)
		waitFor(t, "each key has two entries", func() bool { return held(groups) == 2*len(keys) })
		mustGetAll(t, groups[0], keys, "v")
	})
}

func TestLateGroupsTakeOverWithoutLoss(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(30)
		var groups []*node.Group
		for round, n := range nodes {
			groups = append(groups, newGroup(t, n, "scores", node.GroupConfig{}))
			for i, key := range keys {
				if got := mustUpdate(t, groups[i%len(groups)], key, count(1)); string(got.Data) != strconv.Itoa(round+1) {
					t.Fatalf("increment %d of %s returns %s", round+1, key, got.Data)
				}
			}
			if owners := nodes[0].Owners("scores", keys[0], 3); len(owners) != len(groups) {
				t.Errorf("%d members have the group, and the owners are %v", len(groups), owners)
			}
		}
	})
}

func TestLeaveHandsOffToNewlyCreatedGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(2), testKeys(20)
		mustSetAll(t, newGroup(t, nodes[0], "scores", node.GroupConfig{}), keys, "v")
		second := newGroup(t, nodes[1], "scores", node.GroupConfig{})
		mustLeave(t, nodes[0])
		mustGetAll(t, second, keys, "v")
	})
}

func TestRemoveWorksThroughMembersThatAllowOnlyShorterKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := newGroup(t, nodes[0], "scores", node.GroupConfig{Replicas: 2})
		newGroup(t, nodes[1], "scores", node.GroupConfig{Replicas: 2, MaxKeyBytes: 3})
		own, other := ownedBy(nodes[0], "scores", 1)[0], ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, g, own, "value")
		if err := g.RemovePrefix(t.Context(), own); err != nil {
			t.Error(err)
		}
		mustRemove(t, g, own, other)
	})
}
