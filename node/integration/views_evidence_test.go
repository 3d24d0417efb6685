package integration_test

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// heldBy returns the keys of which a member is the owner or a replica.
func (c *site) heldBy(r *resident, group string) []string {
	return slices.DeleteFunc(slices.Clone(c.keys), func(key string) bool {
		return !slices.Contains(r.Owners(group, key, 2), r.Self())
	})
}

func TestSurvivorThatSeesTheDeathsKeepsItsEntries(t *testing.T) {
	for survivor := range 2 { // the leader, and another member
		bothDiscoveries(t, func(t *testing.T, c *site, discovery func(*node.Config)) {
			all := c.cluster(3, discovery)
			r := all[survivor]
			rows, sessions := c.heldBy(r, "rows"), c.heldBy(r, "sessions")
			crash(slices.Delete(all, survivor, survivor+1)...)
			c.wantCluster(3*time.Second, r)
			mustGetAll(t, r.sessions, sessions, "old")
			c.number.Add(1)
			mustGetAll(t, r.rows, rows, "0")
		})
	}
}

// The others may have excluded the survivor, and have acknowledged writes.
func TestSurvivorThatLearnsOfTheDeathsLateDropsItsEntries(t *testing.T) {
	for name, isUnclean := range map[string]bool{"by default": false, "unclean recovery": true} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				all := c.cluster(3, func(cfg *node.Config) { cfg.UncleanRecovery = isUnclean })
				r := all[0]
				sessions := c.heldBy(r, "sessions")
				c.isolate(r)
				c.wantCluster(8*time.Second, all[1:]...)
				c.number.Add(1)
				mustRemove(t, all[1].rows, c.keys...)
				crash(all[1:]...)
				c.net.Cut(nil)
				c.wantCluster(5*time.Second, r)
				c.wantRowLoads(len(c.keys), r, r)
				if isUnclean {
					mustGetAll(t, r.sessions, sessions, "old")
				} else {
					c.wantNoSessions(r)
				}
			})
		})
	}
}

func TestUncleanRecoveryKeepsNothingThatAMemberKnowsToBeStale(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(5, withUncleanRecovery)
		c.isolate(all[0])
		c.wantCluster(8*time.Second, all[1:]...)
		known := c.heldBy(all[1], "sessions")
		mustRemove(t, all[1].sessions, known...)
		crash(all[2:]...)
		c.net.Cut(nil)
		c.wantCluster(10*time.Second, all[:2]...)
		for _, key := range known {
			mustMiss(t, all[0].sessions, key)
		}
	})
}

func forgetLost(c *site, all []*resident) []*resident {
	if lost := all[0].Lost(); len(lost) != 1 || !all[0].ForgetLost(lost[0].Name) {
		c.t.Errorf("cannot forget the lost members %+v", lost)
	}
	return all[:1]
}

// evidence has the events that end the wait of all[0] for all[1]. give returns the next members.
var evidence = map[string]struct {
	discovery func(*node.Config)
	give      func(c *site, all []*resident) []*resident
}{
	"an operator forgets it":           {withSeeds(1, 2), forgetLost},
	"an operator forgets a listed one": {withoutGossip, forgetLost},
	"a new process has its address": {withSeeds(1, 2), func(c *site, all []*resident) []*resident {
		all[0].firewall.reset() // so no FIN arrives
		defer c.net.Cut(nil)
		return []*resident{all[0], c.start(2, func(cfg *node.Config) { cfg.Name = "successor" })}
	}},
	"a new process has its name": {withSeeds(1, 2), func(c *site, all []*resident) []*resident {
		return []*resident{all[0], c.start(3, func(cfg *node.Config) { cfg.Name = "m2" })}
	}},
	"the seeds' name drops it": {withSeedName, func(c *site, all []*resident) []*resident {
		publish(c.t, 1)
		return all[:1]
	}},
	"the seeds' name replaces it": {withSeedName, func(c *site, all []*resident) []*resident {
		publish(c.t, 1, 3)
		return []*resident{all[0], c.start(3)}
	}},
	"the list omits it": {withoutGossip, func(c *site, all []*resident) []*resident {
		mustSetPeers(c.t, all[0], 1)
		return all[:1]
	}},
}

// One of two is half of the view, so it keeps its sessions. Its rows may have missed invalidations
// that failed on the other one.
func TestEvidenceEndsTheWaitForASilentMember(t *testing.T) {
	for name, test := range evidence {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				publish(t, 1, 2)
				all := c.cluster(2, test.discovery)
				c.vanish(all[1])
				time.Sleep(20 * time.Second)
				c.wantNoQuorum(all[0])
				c.number.Add(1)
				all = test.give(c, all)
				c.wantCluster(8*time.Second, all...)
				c.wantRowLoads(len(c.keys), all...)
				c.wantSessions("old", all...)
			})
		})
	}
}

func TestSurvivorKeepsItsRowsUnlessItHasRunLongWithoutALease(t *testing.T) {
	for name, paused := range map[string]time.Duration{"soon": 0, "after a pause": time.Minute} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, c *site) {
				all := c.cluster(2)
				c.vanish(all[1])
				all[0].paused.Add(int64(paused))
				time.Sleep(6 * time.Second)
				all[0].ForgetLost("m2")
				c.wantCluster(3*time.Second, all[0])
				c.wantAllKept(all[0])
			})
		})
	}
}

func TestOneSurvivorTellsTheOthersOfForgottenMembers(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(5)
		c.vanish(all[:3]...)
		rest := all[3:]
		time.Sleep(8 * time.Second)
		rest[1].ForgetLost("m1")
		rest[1].ForgetLost("m2")
		time.Sleep(5 * time.Second)
		c.wantNoQuorum(rest...)
		if got := rest[0].view().WaitingFor; !slices.Equal(got, []string{"m3"}) {
			t.Errorf("it waits for %v", got)
		}
		rest[1].ForgetLost("m3")
		c.wantCluster(5*time.Second, rest...)
	})
}

func TestRefusalOnLoopbackIsEvidence(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		wall := &firewall{Network: s.net.Host(loopback)}
		nodes := nodetest.Start(t, 2, s.over, func(i int, cfg *node.Config) {
			if i == 0 {
				machineOf(cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
					return wall.Dial(ctx, netip.MustParseAddrPort(addr))
				}
			}
		})
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})[0]
		mustSet(t, g, "k", "v")
		wall.reject() // so no FIN arrives
		nodes[1].Close()
		time.Sleep(3 * time.Second)
		mustGet(t, g, "k", "v")
	})
}

func TestRejectingFirewallIsNoEvidence(t *testing.T) {
	bothDiscoveries(t, func(_ *testing.T, c *site, discovery func(*node.Config)) {
		all := c.cluster(2, discovery)
		c.isolate(all[0])
		for _, r := range all {
			r.firewall.reject()
		}
		time.Sleep(time.Minute)
		c.wantNoQuorum(all...)
	})
}

// The member may be the one that is cut off, and that a readiness probe has removed from the name.
func TestNameThatDropsAllMembersIsNoEvidence(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		publish(t, 1, 2)
		all := c.cluster(2, withSeedName)
		c.isolate(all[0])
		for _, hosts := range [][]int{{}, {7}} {
			publish(t, hosts...)
			time.Sleep(15 * time.Second)
			c.wantNoQuorum(all...)
		}
	})
}
