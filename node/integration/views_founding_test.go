package integration_test

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestMemberWithoutAPortFoundsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := newNode(t, node.Config{}), time.Now()
		notReady := n.Ready()
		g := newGroup(t, n, "scores", node.GroupConfig{})
		mustSet(t, g, "k", "v")
		mustGet(t, g, "k", "v")
		if took := time.Since(began); took > 0 || notReady != nil {
			t.Errorf("it took %v, and Ready returned %v", took, notReady)
		}
	})
}

func TestCallsWaitForTheFoundingOfASingleMember(t *testing.T) {
	for name, seeds := range map[string][]int{"no seeds": nil, "only itself": {1}} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				began := time.Now()
				r := c.start(1, withSeeds(seeds...))
				mustGet(t, r.rows, "k", "0")
				mustGet(t, r.rows, "k", "0")
				mustSet(t, r.sessions, "k", "v")
				if took := time.Since(began); took > 2*time.Second || c.loads.Load() != 1 {
					t.Errorf("%d loads of one key in %v", c.loads.Load(), took)
				}
				wantReadiness(t, true, 0, r.Node)
			})
		})
	}
}

func TestNodetestWaitsForNoTimer(t *testing.T) {
	for _, size := range []int{1, 2, 3, 8} {
		simulate(t, func(t *testing.T, s simulation) {
			began := time.Now()
			groups := nodetest.Group(t, s.start(size), "scores", node.GroupConfig{})
			mustSetAll(t, groups[0], testKeys(20), "v")
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("%d members took %v", size, took)
			}
		})
	}
}

func TestFoundingNeedsMostSeeds(t *testing.T) {
	for name, seeds := range map[string]func(*node.Config){"addresses": withSeeds(1, 2, 3, 4), "a name": withSeedName, "a list": withoutGossip} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				publish(t, 1, 2, 3, 4)
				start := func(host int) *resident {
					r := c.start(host, seeds)
					if name == "a list" {
						mustSetPeers(t, r, 1, 2, 3, 4)
					}
					return r
				}
				began := time.Now()
				all := []*resident{start(1), start(2)}
				time.Sleep(20*time.Second - time.Since(began))
				wantReadiness(t, true, 0, nodesOf(all)...)
				c.wantNoQuorum(all...)
				wantListed(t, all[0].Node, node.Problem{Kind: node.ProblemNoQuorum, Critical: true, Message: "10.0.0.3", Remedy: "seeds"})

				all = append(all, start(3))
				c.wantCluster(4*time.Second, all...)
				c.wantRowLoads(len(c.keys), all...)
			})
		})
	}
}

func mustSetPeers(t *testing.T, r *resident, hosts ...int) {
	t.Helper()
	var urls []string
	for _, host := range hosts {
		urls = append(urls, fmt.Sprintf("http://%s:9999", hostIP(host)))
	}
	if err := r.SetPeers(urls...); err != nil {
		t.Fatal(err)
	}
}

func TestMembersThatAreNoSeedsDoNotFound(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := []*resident{c.start(2, withSeeds(1)), c.start(3, withSeeds(1, 2))}
		time.Sleep(20 * time.Second)
		c.wantNoQuorum(all...)
		all = append(all, c.start(1, withSeeds(1)))
		c.wantCluster(15*time.Second, all...)
	})
}

func TestMembersThatListOnlyEachOtherFoundTogether(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := []*resident{c.start(1, withSeeds(2, 3)), c.start(2, withSeeds(1, 3))}
		time.Sleep(10 * time.Second)
		c.wantNoQuorum(all...)
		c.wantCluster(3*time.Second, append(all, c.start(3, withSeeds(1, 2)))...)
	})
}

func TestNodetestStartsMembersThatHaveSeedsOrLackTheirQuorum(t *testing.T) {
	for _, edit := range []func(*node.Config){withSeeds(7), withMinMembers(3)} {
		simulate(t, func(_ *testing.T, s simulation) {
			s.start(2, func(_ int, cfg *node.Config) { edit(cfg) })
		})
	}
}

func TestWriteSucceedsAsSoonAsAMemberIsReady(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		began := time.Now()
		inParallel([]int{1, 2, 3}, func(host int) {
			r := c.start(host, withSeeds(1, 2, 3))
			waitFor(t, "it is ready", func() bool { return r.Ready() == nil })
			mustSetAll(t, r.sessions, c.keys[:5], "v")
		})
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the start took %v", took)
		}
	})
}

func TestRestartedFirstMemberCostsItsClusterNothing(t *testing.T) {
	for name, seeds := range map[string][]int{"no seeds": nil, "only itself": {1}} {
		for _, stop := range []string{"leave", "crash"} {
			t.Run(name+", "+stop, func(t *testing.T) {
				onSite(t, func(t *testing.T, c *site) {
					all := c.cluster(3, withSeeds(1))
					if stop == "leave" {
						mustLeave(t, all[0].Node)
					}
					crash(all[0])
					time.Sleep(time.Duration(len(seeds)) * 40 * time.Second) // the others try it less often
					all[0] = c.start(1, withSeeds(seeds...))
					mustSet(t, all[0].sessions, "first write", "v")
					c.wantCluster(5*time.Second, all...)
					c.wantAllKept(all...)
					mustGet(t, all[1].sessions, "first write", "v")
				})
			})
		}
	}
}

func TestSeedsDoNotFoundBesideALiveView(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(5, withSeeds(1, 2, 3))
		crash(all[:2]...)
		c.wantCluster(5*time.Second, all[2:]...)
		c.net.Cut(func(from, to netip.Addr) bool { return (from.As4()[3] <= 3) != (to.As4()[3] <= 3) })
		all[0], all[1] = c.start(1), c.start(2)
		time.Sleep(20 * time.Second)
		c.wantNoQuorum(all[:3]...)
		c.net.Cut(nil)
		c.wantCluster(10*time.Second, all...)
	})
}

func TestMergeCostsTheWinnerNothingUnlessTheLoserHasWritten(t *testing.T) {
	for _, writes := range []bool{false, true} {
		t.Run(fmt.Sprint("writes: ", writes), func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				loser := c.start(9) // older, but smaller
				all := append(c.cluster(2), loser)
				c.wantRows(loser)
				wantLoads := 0
				if writes {
					c.number.Add(1)
					mustRemove(t, loser.rows, c.keys...)
					wantLoads = len(c.keys)
				}
				mustJoin(t, loser.Node, seedAt(1))
				c.wantCluster(time.Second, all...)
				c.wantRowLoads(wantLoads, all...)
				c.wantSessions("old", all...)
			})
		})
	}
}

func TestFirstMemberKeepsItsEntriesWhenAnOlderOneJoins(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		older := c.start(2, withSeeds(1))
		c.isolate(older)
		first := c.cluster(1, withSeeds())[0]
		c.net.Cut(nil)
		c.wantCluster(15*time.Second, first, older)
		c.wantAllKept(first, older)
	})
}

func TestLargerClusterWinsAMerge(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		losers := []*resident{c.start(8, withSeeds(8)), c.start(9, withSeeds(8))}
		c.wantCluster(5*time.Second, losers...)
		c.wantRows(losers...)
		c.number.Add(1)
		all := append(c.cluster(3), losers...)
		mustJoin(t, losers[1].Node, seedAt(2))
		c.wantCluster(5*time.Second, all...)
		c.wantAllKept(all...)
	})
}
