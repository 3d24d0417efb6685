package integration_test

import (
	"context"
	"errors"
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
)

// quorate is a fleet with a quorum. Its group "rows" has an origin in which all keys have the same
// number, and its group "sessions" has none.
type quorate struct {
	*fleet
	keys []string

	number        atomic.Int64
	loads         atomic.Int64
	running, peak atomic.Int64 // loads at a time
}

const quorateMaxLoads = 4

func newQuorate(s simulation, size, quorum int, edits ...func(*fleet)) *quorate {
	q := &quorate{keys: testKeys(30)}
	s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
	q.fleet = &fleet{t: s.t.(*testing.T), net: s.net, quorum: quorum, groups: map[string]node.GroupConfig{
		"rows":     {Load: q.load, Replicas: 2, MaxLoads: quorateMaxLoads},
		"sessions": {Replicas: 2},
	}}
	for _, edit := range edits {
		edit(q.fleet)
	}
	q.add(1)
	q.add(size - 1)
	if size >= quorum {
		q.awaitComplete()
	}
	return q
}

func (q *quorate) load(context.Context, string) (node.Value, error) {
	q.loads.Add(1)
	q.peak.Store(max(q.peak.Load(), q.running.Add(1)))
	defer q.running.Add(-1)
	number := q.number.Load()
	time.Sleep(5 * time.Millisecond)
	return node.Value{Data: []byte(strconv.FormatInt(number, 10))}, nil
}

func (p *pod) ip() netip.Addr { return netip.MustParseAddrPort(p.Self().HTTPAddr).Addr() }

// isolate cuts some pods off from all others.
func (q *quorate) isolate(pods ...*pod) {
	var ips []netip.Addr
	for _, p := range pods {
		ips = append(ips, p.ip())
	}
	q.net.Cut(func(from, to netip.Addr) bool { return slices.Contains(ips, from) != slices.Contains(ips, to) })
}

// wantRows checks that some pods return the origin's present number for all keys.
func (q *quorate) wantRows(pods ...*pod) {
	q.t.Helper()
	for _, p := range pods {
		for _, key := range q.keys {
			mustGet(q.t, p.group("rows"), key, strconv.FormatInt(q.number.Load(), 10))
		}
	}
}

// loadsOf returns how many loads a call causes.
func (q *quorate) loadsOf(call func()) int {
	before := q.loads.Load()
	call()
	return int(q.loads.Load() - before)
}

func (q *quorate) setSessions(p *pod, value string) {
	q.t.Helper()
	for _, key := range q.keys {
		mustSet(q.t, p.group("sessions"), key, value)
	}
}

func (q *quorate) wantSessions(value string, pods ...*pod) {
	q.t.Helper()
	for _, p := range pods {
		for _, key := range q.keys {
			mustGet(q.t, p.group("sessions"), key, value)
		}
	}
}

// checkReads has some pods invalidate each key all the time, and all pods read it, until stop. No
// Get may return a number from before an invalidation that has succeeded. stop counts those.
func (q *quorate) checkReads(writers ...*pod) (stop func() (invalidations int64)) {
	var succeeded atomic.Int64
	least := make([]atomic.Int64, len(q.keys))
	var turn atomic.Int64
	stopWrites := every(37*time.Millisecond, func() {
		i := int(turn.Add(1)) % len(q.keys)
		number := q.number.Add(1)
		if anyOf(writers).group("rows").Remove(q.t.Context(), q.keys[i]) == nil {
			succeeded.Add(1)
			least[i].Store(max(least[i].Load(), number))
		}
	})
	pods := q.pods()
	readPause := time.Duration(testenv.Size(400, 130)) * time.Millisecond
	stopReads := every(readPause, func() {
		inParallel(pods, func(p *pod) {
			wants := make([]int64, len(q.keys))
			for i := range wants {
				wants[i] = least[i].Load()
			}
			values, _ := p.group("rows").GetMany(q.t.Context(), q.keys)
			for i, key := range q.keys {
				v, found := values[key]
				if got, _ := strconv.ParseInt(v.String(), 10, 64); found && got < wants[i] && !q.t.Failed() {
					q.t.Errorf("%s returned %d for %s after the invalidation of %d", p.Self().Name, got, key, wants[i])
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

func wantNoQuorum(t *testing.T, what string, err error) {
	t.Helper()
	_, isUnreachable := errors.AsType[*node.UnreachableError](err)
	if !errors.Is(err, node.ErrNoQuorum) || !isUnreachable {
		t.Errorf("%s: got %v, want ErrNoQuorum in an UnreachableError", what, err)
	}
}

// wantCallsToFail checks that all calls that need a quorum fail at once.
func wantCallsToFail(t *testing.T, p *pod) {
	t.Helper()
	ctx, began := t.Context(), time.Now()
	rows, sessions := p.group("rows"), p.group("sessions")
	for _, key := range testKeys(4) {
		wantNoQuorum(t, "Remove", rows.Remove(ctx, key))
		wantNoQuorum(t, "Set after a failed Remove", rows.Set(ctx, key, node.Value{}))
		wantNoQuorum(t, "Set", sessions.Set(ctx, key, node.Value{}))
		wantNoQuorum(t, "Update", second(sessions.Update(ctx, key, count(1))))
		wantNoQuorum(t, "Get", second(sessions.Get(ctx, key)))
	}
	wantNoQuorum(t, "Remove of many keys", sessions.Remove(ctx, "a", "b", "c"))
	wantNoQuorum(t, "GetMany", second(sessions.GetMany(ctx, testKeys(4))))
	wantNoQuorum(t, "RemovePrefix", rows.RemovePrefix(ctx, "none"))
	wantNoQuorum(t, "Purge", sessions.Purge(ctx))
	if took := time.Since(began); took > 100*time.Millisecond {
		t.Errorf("the calls took %v, want them to fail at once", took)
	}
	if s := p.Stats(); !s.NoQuorum || !strings.Contains(s.Incomplete, "no quorum") {
		t.Errorf("NoQuorum is %v and Incomplete is %q, want both to report it", s.NoQuorum, s.Incomplete)
	}
}

func TestQuorumKeepsTheMinorityFromServingAndCaching(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 5, 3)
		pods := q.pods()
		q.wantRows(pods...)
		q.isolate(pods[3:]...)
		time.Sleep(8 * time.Second)

		q.number.Add(1) // without an invalidation
		if loads := q.loadsOf(func() { q.wantRows(pods[3:]...) }); loads != 2*len(q.keys) {
			t.Errorf("the minority ran %d loads, want one for each Get", loads)
		}
		wantCallsToFail(t, pods[4])

		mustPurge(t, pods[0].group("rows"))
		if loads := q.loadsOf(func() { q.wantRows(pods[:3]...) }); loads != len(q.keys) {
			t.Errorf("the majority ran %d loads, want one for each key", loads)
		}
		q.setSessions(pods[0], "new")

		q.net.Cut(nil)
		q.awaitComplete()
		q.wantRows(pods...)
		q.wantSessions("new", pods...)
	})
}

func TestQuorumPreventsStaleReadsInAnyPartition(t *testing.T) {
	cuts := map[string]func(from, to int) bool{
		"two sides":         func(from, to int) bool { return (from < 3) != (to < 3) },
		"one way, inbound":  func(from, to int) bool { return from < 3 && to >= 3 },
		"one way, outbound": func(from, to int) bool { return from >= 3 && to < 3 },
		"a bridge":          func(from, to int) bool { return from != 2 && to != 2 && (from < 2) != (to < 2) },
	}
	for name, isCut := range testenv.Only(cuts, "two sides") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				q := newQuorate(s, 5, 3)
				pods := q.pods()
				index := make(map[netip.Addr]int)
				for i, p := range pods {
					index[p.ip()] = i
				}
				stop := q.checkReads(pods...)
				time.Sleep(time.Second)
				q.net.Cut(func(from, to netip.Addr) bool { return isCut(index[from], index[to]) })
				time.Sleep(9 * time.Second)
				q.net.Cut(nil)
				time.Sleep(4 * time.Second)
				if invalidations := stop(); invalidations < 50 {
					t.Errorf("only %d invalidations succeeded", invalidations)
				}
				q.awaitComplete()
			})
		})
	}
}

// A member that returns is off the ring for a while, and needs no lease. At first it has no peers.
func TestQuorumFailsUnconfirmedPurge(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		away := q.pods()[0]
		cutRequests := func(p simnet.Path) simnet.Link {
			isCut := p.Port == 9999 && (p.From == away.ip() || p.To == away.ip())
			return simnet.Link{Delay: time.Millisecond, Cut: isCut}
		}
		q.net.Shape(cutRequests)
		waitFor(t, "it is unreached", func() bool { return away.Self().Unreached })

		var purges sync.WaitGroup
		var succeeded atomic.Int64
		stop := every(50*time.Millisecond, func() {
			purges.Go(func() {
				if away.group("sessions").Purge(t.Context()) == nil {
					succeeded.Add(1)
				}
			})
		})
		q.isolate(away)
		time.Sleep(10 * time.Second)
		q.net.Cut(nil)
		time.Sleep(10 * time.Second)
		stop()
		purges.Wait()
		if count := succeeded.Load(); count > 0 {
			t.Errorf("%d purges have succeeded without reaching another member", count)
		}
	})
}

func TestQuorumHidesEntriesWhoseWritersHaveCrashed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		pods := q.pods()
		q.wantRows(pods...)
		q.isolate(pods[0])
		time.Sleep(5 * time.Second)
		q.number.Add(1)
		mustRemove(t, pods[1].group("rows"), q.keys...)
		q.crash(pods[1:]...)
		q.net.Cut(nil)
		q.add(1)
		for range 10 {
			q.wantRows(q.pods()...)
			time.Sleep(time.Second)
		}
		q.awaitComplete()
		if loads := q.loadsOf(func() { q.wantRows(q.pods()...) }); loads > 0 {
			t.Errorf("%d loads, want the new quorum to cache", loads)
		}
	})
}

func TestQuorumKeepsUnwrittenEntries(t *testing.T) {
	faults := map[string]func(*quorate, []*pod){
		"one member is cut off": func(q *quorate, pods []*pod) { q.isolate(pods[0]) },
		"all are cut off": func(q *quorate, _ []*pod) {
			q.net.Cut(func(from, to netip.Addr) bool { return from != to })
		},
		"a member crashes": func(q *quorate, pods []*pod) { q.crash(pods[4]) },
		"one member is cut off, and another crashes": func(q *quorate, pods []*pod) {
			q.isolate(pods[0])
			time.Sleep(10 * time.Second)
			q.crash(pods[4])
		},
	}
	for name, fault := range testenv.Only(faults, "one member is cut off, and another crashes") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				q := newQuorate(s, 5, 3)
				pods := q.pods()
				q.wantRows(pods...)
				q.setSessions(pods[0], "old")
				time.Sleep(35 * time.Second) // longer than the probation of new members
				fault(q, pods)
				time.Sleep(10 * time.Second)
				q.net.Cut(nil)
				q.awaitComplete()
				q.wantSessions("old", q.pods()...)
				if loads := q.loadsOf(func() { q.wantRows(q.pods()...) }); loads > 0 {
					t.Errorf("%d keys were loaded again", loads)
				}
				if held := pods[0].group("sessions").Stats().Owned.Entries; held == 0 {
					t.Error("the member has no entries left")
				}
			})
		})
	}
}

func TestQuorumAppliesToMembersThatStartApart(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 2, 3)
		time.Sleep(time.Second)
		apart := q.start()
		for _, p := range append(q.pods(), apart) {
			q.number.Add(1)
			q.wantRows(p)
			wantCallsToFail(t, p)
		}

		q.join(apart)
		q.setSessions(apart, "at once")
		q.awaitComplete()
		q.wantSessions("at once", q.pods()...)
		time.Sleep(5 * time.Second)
		for _, p := range q.pods() {
			if s := p.group("rows").Stats(); s.PendingRemovals > 0 || s.AbandonedRemovals > 0 {
				t.Errorf("%d invalidations are pending and %d abandoned, want all applied", s.PendingRemovals, s.AbandonedRemovals)
			}
		}
	})
}

func TestQuorumLossOfMinutesAbandonsNoInvalidation(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		pods := q.pods()
		q.wantRows(pods...)
		q.isolate(pods[0])
		time.Sleep(5 * time.Second)
		q.number.Add(1)
		rows := pods[0].group("rows")
		for _, key := range q.keys {
			if err := rows.Remove(t.Context(), key); !errors.Is(err, node.ErrNoQuorum) {
				t.Fatalf("Remove returned %v, want ErrNoQuorum", err)
			}
		}
		time.Sleep(130 * time.Second)
		q.net.Cut(nil)
		q.awaitComplete()
		time.Sleep(5 * time.Second)
		q.wantRows(pods...)
		if s := rows.Stats(); s.PendingRemovals > 0 || s.AbandonedRemovals > 0 {
			t.Errorf("%d invalidations are pending and %d abandoned, want all applied", s.PendingRemovals, s.AbandonedRemovals)
		}
	})
}

func TestQuorumLossSharesAndLimitsLoads(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 1, 2)
		rows := q.pods()[0].group("rows")
		var callers sync.WaitGroup
		for i := range 300 {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 10 * time.Microsecond)
				want := q.number.Add(1)
				v, err := rows.Get(t.Context(), q.keys[i%10])
				if got, _ := strconv.ParseInt(v.String(), 10, 64); err != nil || got < want {
					t.Errorf("got %d, %v; want a load that began after the call, with %d at least", got, err, want)
				}
			})
		}
		callers.Wait()
		if loads, peak := q.loads.Load(), q.peak.Load(); loads > 20 || peak > quorateMaxLoads {
			t.Errorf("%d loads, and %d at a time; want at most two for each of 10 keys, and %d", loads, peak, quorateMaxLoads)
		}
	})
}

func TestQuorumCanBeChangedByARollingRestart(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 0)
		q.setSessions(q.pods()[0], "kept")
		q.wantRows(q.pods()...)
		var slowest slowest
		stop := every(20*time.Millisecond, func() {
			defer slowest.noteSince(time.Now())
			q.call("sessions", func(g *node.Group) {
				wantGet(t, g, anyOf(q.keys), "kept")
				if err := g.Set(t.Context(), anyOf(q.keys), node.Value{Data: []byte("kept")}); err != nil {
					t.Error(err)
				}
			})
		})
		for _, quorum := range []int{3, 0} {
			q.quorum = quorum
			for _, old := range q.pods() {
				q.add(1)
				q.awaitComplete()
				q.leave(old)
			}
		}
		stop()
		if slowest.took > 500*time.Millisecond {
			t.Errorf("the slowest call took %v", slowest.took)
		}
		if loads := q.loadsOf(func() { q.wantRows(q.pods()...) }); loads > 0 {
			t.Errorf("%d keys were loaded again", loads)
		}
	})
}

func TestQuorumDelaysWritesOnlyBrieflyAfterACrash(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 5, 3)
		time.Sleep(5 * time.Second)
		pods := q.pods()
		var slowest slowest
		q.crash(pods[4])
		stop := every(20*time.Millisecond, func() {
			defer slowest.noteSince(time.Now())
			q.call("sessions", func(g *node.Group) { _ = g.Set(t.Context(), anyOf(q.keys), node.Value{}) })
		})
		time.Sleep(4 * time.Second)
		stop()
		if slowest.took > 2500*time.Millisecond {
			t.Errorf("the slowest write took %v", slowest.took)
		}
		q.setSessions(pods[0], "after")
	})
}

func TestQuorumSettingIsChecked(t *testing.T) {
	for want, cfg := range map[string]node.Config{
		"MinMembers must not be negative":           {Gossip: "127.0.0.1:0", MinMembers: -1},
		"MinMembers must not exceed MaxMembers (3)": {Gossip: "127.0.0.1:0", MinMembers: 4, MaxMembers: 3},
		"MinMembers requires gossip":                {MinMembers: 2},
	} {
		cfg.Listen = "127.0.0.1:0"
		if err := cfg.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	simulate(t, func(t *testing.T, s simulation) {
		p := newQuorate(s, 1, 2).pods()[0]
		if err := p.SetPeers("http://10.0.0.9:9999"); err == nil || !strings.Contains(err.Error(), "requires gossip") {
			t.Errorf("SetPeers: got %v, want it refused", err)
		}
	})
}

// A member notes a new miss with each write that fails to reach a peer, so the peer never has
// acknowledged all of them.
func TestQuorumIncludesReturningMemberMissingWrites(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		pods := q.pods()
		q.isolate(pods[0])
		time.Sleep(5 * time.Second)
		stop := every(time.Millisecond, func() { noteMissed(pods[0].group("rows"), pods[1].Node) })
		defer stop()
		q.net.Cut(nil)
		waitFor(t, "all have met", func() bool { return pods[0].Stats().Members == 3 })
		time.Sleep(3 * time.Second)
		q.setSessions(pods[0], "back")
	})
}

// A member that has left needs no lease. This one has lost its gossip, and takes another member for
// dead. The others detect failures more slowly, so they still have it on their rings.
func TestQuorumFailsPurgeOfLeaverWithTooFewPeers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 2, 2, func(f *fleet) {
			f.edit = func(cfg *node.Config) { cfg.GossipProfile.SuspicionMult = 30 }
		})
		var leaver *pod
		var purged error
		q.edit = func(cfg *node.Config) {
			cfg.BeforeClose = func(context.Context) { purged = leaver.group("sessions").Purge(t.Context()) }
		}
		leaver = q.add(1)[0]
		q.awaitComplete()
		time.Sleep(5 * time.Second) // until then, purges are forwarded to recent joiners

		ip := leaver.ip()
		q.net.Shape(func(p simnet.Path) simnet.Link {
			return simnet.Link{Delay: time.Millisecond, Cut: (p.From == ip || p.To == ip) && p.Port != 9999}
		})
		waitFor(t, "it has dropped a member", func() bool { return len(leaver.Members()) < 3 })
		dropped := q.pods()[0]
		if leaver.Members()[0].Name == dropped.Self().Name {
			dropped = q.pods()[1]
		}
		droppedIP := dropped.ip()
		q.net.Cut(func(from, to netip.Addr) bool { return from == ip && to == droppedIP })

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_ = leaver.Leave(ctx) // it ends its gossip before it drops the other member too
		if _, ok := errors.AsType[*node.UnreachableError](purged); !ok {
			t.Errorf("a purge that has missed a member returned %v, want an UnreachableError", purged)
		}
	})
}
