package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// onHosts starts a cluster of machines that can be cut off from each other.
func (s simulation) onHosts(n int, group node.GroupConfig, edit ...func(*node.Config)) (all []*machine) {
	for i := range n {
		all = append(all, &machine{s: s, name: fmt.Sprint("m", i), dir: s.t.TempDir(), group: group})
	}
	startOnHosts(all, edit...)
	return all
}

func machineIP(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 1, byte(1 + i)}) }

func startOnHosts(all []*machine, edit ...func(*node.Config)) {
	var nodes []*node.Node
	for i, m := range all {
		m.startOnHost(i, edit...)
		if i > 0 {
			m.join(all[0])
		}
		nodes = append(nodes, m.Node)
	}
	nodetest.WaitAgreed(all[0].s.t, nodes...)
}

func (m *machine) startOnHost(i int, edit ...func(*node.Config)) {
	t, host := m.s.t, m.s.net.Host(machineIP(i))
	_, listener, err := host.Listen(netip.AddrPortFrom(machineIP(i), 9999))
	if err != nil {
		t.Fatal(err)
	}
	m.logs = new(logBuffer)
	cfg := node.Config{
		Name: m.name, Listener: listener, Gossip: machineIP(i).String() + ":7946", Secret: []byte("shared secret"),
		SnapshotDir: m.dir, Logger: zerolog.New(m.logs).Level(zerolog.InfoLevel),
	}
	machineOf(&cfg).Gossip = host
	machineOf(&cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return host.Dial(ctx, netip.MustParseAddrPort(addr))
	}
	for _, f := range edit {
		f(&cfg)
	}
	m.Node = newNode(t, cfg)
	m.g = newGroup(t, m.Node, "g", m.group)
}

// isolateMachines cuts each of some machines off from all others, and ends earlier cuts.
func (s simulation) isolateMachines(indexes ...int) {
	isCut := func(ip netip.Addr) bool {
		return slices.ContainsFunc(indexes, func(i int) bool { return machineIP(i) == ip })
	}
	s.net.Cut(func(from, to netip.Addr) bool { return from != to && (isCut(from) || isCut(to)) })
}

const (
	excludedWithin = 10 * time.Second
	returnedWithin = 10 * time.Second
)

func TestParkedEntriesReturnUnlessTheyWereWritten(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.onHosts(3, node.GroupConfig{})
		keys := ownedBy(all[2].Node, "g", 30)
		all[0].fill(append(keys[:30:30], "prefix:1", "prefix:2", "prefix:3"))
		for round := range 2 {
			s.isolateMachines(2)
			time.Sleep(excludedWithin)
			all[0].remove(keys[round*10:][:5])
			mustSetAll(t, all[1].g, keys[round*10+5:][:5], "new")
			if err := all[1].g.RemovePrefix(t.Context(), "prefix:"); err != nil {
				t.Fatal(err)
			}
			s.isolateMachines()
			time.Sleep(returnedWithin)
		}
		for _, m := range all {
			m.wantFound(append([]string{"prefix:1", "prefix:2", "prefix:3"}, keys[:20]...), 0)
			m.wantFound(keys[20:], 10)
			wantGet(t, m.g, keys[5], "new")
		}
		all[2].wantSnapshot("", "")
	})
}

// Its tombstones have higher versions than the winner's values, and it owns some of those keys.
func TestMergeLoserTakesTheWinnersValues(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.onHosts(2, node.GroupConfig{}), testKeys(30)
		loser := &machine{s: s, name: "m2", dir: t.TempDir()}
		loser.startOnHost(2, func(cfg *node.Config) { machineOf(cfg).ClockError = time.Hour })
		loser.remove(keys)
		all[0].fill(keys)
		loser.join(all[0])
		time.Sleep(returnedWithin)
		loser.wantFound(keys, len(keys))
	})
}

// The removal is applied before the exclusion, and acknowledged after it.
func TestParkedReplicaDoesNotUndoARemovalThatWaitedForIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.onHosts(3, node.GroupConfig{Replicas: 3, MaxBytes: 1 << 20})
		keys := ownedBy(all[0].Node, "g", 10)
		all[0].fill(keys)
		s.isolateMachines(2)
		all[0].remove(keys[:5])
		s.isolateMachines()
		time.Sleep(returnedWithin)
		all[2].wantLogged("not written during this member's exclusion")
		all[2].wantFound(keys[:5], 0)
		all[2].wantFound(keys[5:], 5)
	})
}

func TestParkedEntriesOfMembersThatWereExcludedTogetherReturn(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all, keys := s.onHosts(5, node.GroupConfig{}), testKeys(100)
		all[0].fill(keys)
		s.isolateMachines(3, 4)
		time.Sleep(excludedWithin)
		all[0].remove(keys[:20])
		s.isolateMachines(4)
		time.Sleep(returnedWithin)
		all[0].remove(keys[20:40])
		s.isolateMachines()
		time.Sleep(returnedWithin)
		all[4].wantFound(keys[:40], 0)
		all[4].wantFound(keys[40:], 60)
	})
}

func TestParkedEntriesAreDroppedIfWritesMayBeUnknown(t *testing.T) {
	for name, meanwhile := range map[string]func(all []*machine){
		"a member crashes":    func(all []*machine) { all[1].Close() },
		"a journal overflows": func(all []*machine) { all[0].remove(testKeys(8000)[1000:]) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				all := s.onHosts(4, node.GroupConfig{MaxBytes: 256 << 10})
				keys := ownedBy(all[3].Node, "g", 10)
				all[0].fill(keys)
				s.isolateMachines(3)
				time.Sleep(excludedWithin)
				meanwhile(all)
				time.Sleep(excludedWithin)
				s.isolateMachines()
				time.Sleep(returnedWithin)
				began := time.Now()
				if all[3].wantFound(keys, 0); time.Since(began) > time.Second {
					t.Errorf("Gets took %v", time.Since(began))
				}
			})
		})
	}
}

func TestCrashDuringTheReturnOfParkedEntriesFailsNoLaterGet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.onHosts(4, node.GroupConfig{Replicas: 2})
		all[0].fill(testKeys(100))
		s.isolateMachines(3)
		time.Sleep(excludedWithin)
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 10 * time.Millisecond} })
		s.isolateMachines()
		for !inspect.Of(all[3].g).View().IsRestoring() {
			time.Sleep(5 * time.Millisecond)
		}
		all[1].Close()
		nodetest.WaitAgreed(t, all[0].Node, all[2].Node, all[3].Node)
		all[3].wantFound(testKeys(300)[100:], 0)
	})
}

func TestParkedEntriesReturnToANewClusterOnlyWithUncleanRecovery(t *testing.T) {
	for isUnclean, want := range map[bool]int{false: 0, true: 10} {
		simulate(t, func(t *testing.T, s simulation) {
			all := s.onHosts(3, node.GroupConfig{}, func(cfg *node.Config) { cfg.UncleanRecovery = isUnclean })
			m, keys := all[2], ownedBy(all[2].Node, "g", 10)
			m.fill(keys)
			s.isolateMachines(2)
			time.Sleep(time.Minute)
			all[0].Close()
			all[1].Close()
			if !m.ForgetLost("m0") || !m.ForgetLost("m1") {
				t.Fatal("the survivor does not wait for the others")
			}
			time.Sleep(returnedWithin)
			m.wantFound(keys, want)
		})
	}
}

func TestParkedEntriesOfAMergeLoserReturnUnlessTheWinnerHasWrittenThem(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.machines(2, node.GroupConfig{}), testKeys(30)
		loser := &machine{s: s, name: "loser"}
		loser.start(nil)
		loser.fill(keys)
		time.Sleep(time.Second)
		all[0].remove(keys[:10])
		mustSetAll(t, all[0].g, keys[10:20], "new")
		loser.join(all[0])
		time.Sleep(returnedWithin)
		loser.wantFound(keys[:20], 0)
		loser.wantFound(keys[20:], 10)
		wantGet(t, loser.g, keys[10], "new")
	})
}

func TestParkedEntriesThatStillWaitAreSaved(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all := s.onHosts(4, node.GroupConfig{})
		keys := ownedBy(all[3].Node, "g", 10)
		all[0].fill(keys)
		s.isolateMachines(3)
		time.Sleep(excludedWithin)
		all[2].remove(keys[:5])
		stopAll(all[2])
		s.isolateMachines()
		time.Sleep(returnedWithin)
		all[3].wantFound(keys, 0)
		stopAll(all[0], all[1], all[3])
		startOnHosts(all)
		time.Sleep(returnedWithin)
		all[0].wantFound(keys[:5], 0)
		all[0].wantFound(keys[5:], 5)
	})
}

func TestSnapshotDelaysOnlyTheWritesThatDependOnIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{})
		key := ownedBy(all[0].Node, "g", 1)[0]
		all[0].fill([]string{key})
		stopApart(all...)
		all[0].start(nil)
		began := time.Now()
		if all[0].fill([]string{"new"}); time.Since(began) > 0 {
			t.Errorf("Set took %v", time.Since(began))
		}
		added := make(chan error, 1)
		go func() {
			_, err := all[0].g.Update(t.Context(), key, node.Update{Op: node.Add})
			added <- err
		}()
		time.Sleep(time.Second)
		all[1].start(all[0])
		if err := <-added; !errors.Is(err, node.ErrExists) {
			t.Errorf("Add of a saved key returns %v", err)
		}
	})
}
