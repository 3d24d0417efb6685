package handoff_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/transport"
)

func TestAnEntryKeepsItsVersionItsFlagsAndItsExpiry(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		version := m.rebalancer.Store.Clock.NowWrite()
		m.rebalancer.Store.Raw.Set(peerstest.KeyOf("ab", "b"), lru.Entry{Value: []byte("v"), TTL: time.Hour, Version: version, Mark: keystate.MarkOf(3, 4)})
		pass(time.Minute)
		m.sees("ab")
		got := m.peers['b'].Requests()
		if len(got) != 1 {
			t.Fatalf("%d requests, want 1", len(got))
		}
		r := got[0]
		if string(r.Value) != "v" || r.Version != version || r.Flags != 3 || r.Touched != 4 || r.TTL.Round(time.Second) != 59*time.Minute {
			t.Errorf("the new owner has got %+v", r)
		}
	})
}

func TestHandoffSkipsCopiesAndMissingKeys(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		keys := peerstest.KeysOf("ab", "b", 3)
		m.loads(keys[0])
		m.rebalancer.Store.Raw.Set(keys[1], lru.Entry{Value: []byte("v"), Kind: lru.Hot, Version: m.rebalancer.Store.Clock.Now()})
		m.rebalancer.Store.Raw.Set(keys[2], lru.Entry{Absent: true, Version: m.rebalancer.Store.Clock.Now()})
		m.sees("ab")
		m.hasSent('b', keys[0])
	})
}

func TestHandoffSkipsKeysRemovedByPrefix(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		key := peerstest.KeyOf("ab", "b")
		m.loads(key)
		m.rebalancer.Store.KeyState.Prefixes.Invalidate(key, m.rebalancer.Store.Clock.NowWrite()) // the scan begins later
		m.sees("ab")
		m.hasSent('b')
	})
}

func TestHandoffWithoutLendingKeepsEntryForHotTTL(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.static = true
		own, moved := peerstest.KeyOf("ab", "a"), peerstest.KeyOf("ab", "b")
		m.loads(own, moved)
		m.sees("ab")
		if pass(hotTTL - time.Second); !m.holds(moved) {
			t.Error("the entry has gone before HotTTL")
		}
		if pass(time.Second); m.holds(moved) || !m.holds(own) {
			t.Errorf("after HotTTL, the moved key is held: %v, the member's own: %v", m.holds(moved), m.holds(own))
		}
	})
}

func TestTheFirstHolderSendsToANewReplicaAndKeepsTheEntry(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.Replicas = 2
		m.sees("ab")
		time.Sleep(peers.JoinWindow)
		first, second := peerstest.KeyOf("abc", "ac"), peerstest.KeyOf("abc", "ca")
		other := peerstest.KeyOf("abc", "cb") // b was the first holder, so b sends it
		m.loads(first, second, other)
		m.sees("abc")
		m.hasSent('b')
		m.hasSent('c', first, second)
		if !m.holds(first) || !m.holds(second) || m.holds(other) {
			t.Errorf("held: %v, %v, %v; want the first two", m.holds(first), m.holds(second), m.holds(other))
		}
	})
}

func TestSenderNamesItsRingIfItGivesUpTheEntry(t *testing.T) {
	join := func(m *member) { m.sees("abc") }
	for name, c := range map[string]struct {
		order     string // of the key's holders among a, b and c
		change    func(m *member)
		namesRing bool
	}{
		"it stays a holder": {order: "ca", change: join},
		"it is displaced":   {order: "cb", change: join, namesRing: true},
		"it sends a hint": {order: "cb", namesRing: true, change: func(m *member) {
			m.peers['c'].Answers(refusal, 0)
			m.sees("abc")
			m.peers['c'].Requests()
			m.peers['c'].Answers(transport.Response{}, 0)
			pass(2 * time.Second)
		}},
		"it leaves": {order: "abc", namesRing: true, change: func(m *member) {
			m.sees("abc")
			if err := m.leaves(time.Minute); err != nil {
				m.t.Error(err)
			}
		}},
	} {
		for _, count := range []int{1, 3} { // alone, and in a batch
			t.Run(fmt.Sprintf("%s, %d keys", name, count), func(t *testing.T) {
				asMember(t, func(t *testing.T, m *member) {
					m.rebalancer.Store.Replicas, m.rebalancer.Store.HasOrigin = 2, false
					m.sees("ab")
					m.loads(peerstest.KeysOf("abc", c.order, count)...)
					c.change(m)
					var want uint64
					if c.namesRing {
						want = m.set.View().Ring.Fingerprint()
					}
					got := m.peers['c'].Requests()
					if len(got) != count {
						t.Fatalf("%d entries have arrived, want %d", len(got), count)
					}
					for _, r := range got {
						if ring := message.ReadHandoff(&r.Request).Ring; ring != want {
							t.Errorf("%q names the ring %x, want %x", r.Key, ring, want)
						}
					}
				})
			})
		}
	}
}

func TestHandoffWithoutOriginSendsEveryLostKey(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.Replicas, m.rebalancer.Store.HasOrigin = 2, false
		m.sees("ab")
		key := peerstest.KeyOf("abc", "cb")
		m.loads(key)
		m.sees("abc")
		m.hasSent('c', key)
	})
}

func TestHandoffDemotesNothingIfRingReverts(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		taken, slow := peerstest.KeyOf("abc", "b"), peerstest.KeyOf("abc", "c")
		m.loads(taken, slow)
		m.peers['c'].Answers(transport.Response{}, time.Second)
		m.sees("abc")
		m.hasSent('b', taken)
		m.sees("a")
		if pass(time.Minute); !m.holds(taken) || !m.holds(slow) {
			t.Errorf("held: %v, %v; want both", m.holds(taken), m.holds(slow))
		}
	})
}

func TestAdaptiveLimitFollowsLatency(t *testing.T) {
	late, bytes := false, 256<<10
	limit := handoff.NewAdaptiveLimit(func() bool { return late })
	replies := func(n int, took time.Duration) int {
		for range n {
			limit.Enter()
			limit.Leave(took, bytes)
		}
		return limit.Limit()
	}
	if n := replies(1000, time.Millisecond); n < 16 {
		t.Errorf("a limit of %d after replies that came as fast as ever", n)
	}
	if n := replies(100, 20*time.Millisecond); n != 1 {
		t.Errorf("a limit of %d after slow replies", n)
	}
	late = true
	if n := replies(100, 20*time.Millisecond); n != 4 {
		t.Errorf("a limit of %d after slow replies where time runs out", n)
	}
	bytes = 100 // as with many small groups
	if n := replies(1000, 20*time.Millisecond); n < 16 {
		t.Errorf("a limit of %d where time runs out", n)
	}
}

func TestHandoffRateScalesWithBacklog(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct{ held, serving, leaving float64 }{
		{0, 2 * mb, 2 * mb},
		{16 * mb, 4 * mb, 16 * mb},
		{128 * mb, 32 * mb, 64 * mb},
		{1024 * mb, 64 * mb, 64 * mb},
	} {
		if serving, leaving := handoff.HandOverPace(c.held); serving != c.serving || leaving != c.leaving {
			t.Errorf("%v bytes are handed over at %v bytes/s, want %v; by a node that leaves at %v, want %v",
				c.held, serving, c.serving, leaving, c.leaving)
		}
	}
}
