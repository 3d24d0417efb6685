package handoff_test

import (
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// withKeyOfB runs a test with a member that has no strays, and a key that b owns.
func withKeyOfB(t *testing.T, test func(t *testing.T, m *member, key string)) {
	asMember(t, func(t *testing.T, m *member) {
		if m.sees("ab"); m.rebalancer.Store.MayHaveStrays() {
			t.Fatal("an empty group may have strays")
		}
		test(t, m, peerstest.KeyOf("ab", "b"))
	})
}

// stores stores an entry that may be a stray.
func (m *member) stores(key string, e lru.Entry) {
	e.Version = m.rebalancer.Store.Clock.Now()
	m.ExpectStray(m.rebalancer.Store, peerstest.Space.Hash(key))
	m.rebalancer.Store.Raw.Set(key, e)
}

// hasStrays checks what the group knows of strays, and what it has told b.
func (m *member) hasStrays(want bool) {
	m.t.Helper()
	if may, told := m.rebalancer.Store.MayHaveStrays(), m.tenures['b'].MayHaveStrays('a'); may != want || told != want {
		m.t.Errorf("the group may have strays: %v, and has told: %v; want %v", may, told, want)
	}
}

func TestASweepSendsAStrayToItsHolder(t *testing.T) {
	withKeyOfB(t, func(t *testing.T, m *member, key string) {
		m.stores(key, lru.Entry{Value: []byte("v")})
		pass(time.Second + moment)
		m.hasStrays(true)
		if pass(3 * time.Second); m.holds(key) {
			t.Error("the stray is still held")
		}
		m.hasSent('b', key)
		m.hasStrays(false)
	})
}

func TestSweepDropsNegativeStray(t *testing.T) {
	withKeyOfB(t, func(t *testing.T, m *member, key string) {
		m.stores(key, lru.Entry{Absent: true})
		if pass(3 * time.Second); m.holds(key) {
			t.Error("the stray is still held")
		}
		m.hasSent('b')
		m.hasStrays(false)
	})
}

func TestACopyIsAStrayOnlyIfItHasNoLease(t *testing.T) {
	for _, tag := range []uint64{0, 1} {
		withKeyOfB(t, func(t *testing.T, m *member, key string) {
			e := lru.Entry{Value: []byte("v"), Kind: lru.Hot, Tag: tag}
			m.stores(key, e)
			var v visibility.Verdict
			m.rebalancer.Store.PeekChecked(key, &v)
			if v.Stray != (tag == 0) {
				t.Errorf("a copy with tag %d is a stray: %v", tag, v.Stray)
			}
			if pass(3 * time.Second); !m.holds(key) {
				t.Errorf("a copy with tag %d was dropped", tag)
			}
			m.hasSent('b')
			m.hasStrays(tag == 0)
		})
	}
}

func TestALoadOfAnotherMembersKeyCountsAsAStray(t *testing.T) {
	withKeyOfB(t, func(t *testing.T, m *member, key string) {
		m.ExpectStray(m.rebalancer.Store, peerstest.Space.Hash(key))
		go m.rebalancer.Store.KeyState.Loads.Do(t.Context(), peerstest.Space.Hash(key), key, func(context.Context) keystate.Outcome {
			time.Sleep(4 * time.Second)
			return keystate.Outcome{}
		})
		pass(3 * time.Second)
		m.hasStrays(true)
		pass(3 * time.Second)
		m.hasStrays(false)
	})
}

// The value was loaded in place of an unresponsive owner.
func TestFailoverValueExpiresAfterFiveSeconds(t *testing.T) {
	withKeyOfB(t, func(t *testing.T, m *member, key string) {
		m.unheard.Store(true)
		m.stores(key, lru.Entry{Value: []byte("v"), Kind: lru.Hot})
		if pass(4 * time.Second); !m.holds(key) {
			t.Error("the value has gone after 4 s")
		}
		if pass(3 * time.Second); m.holds(key) {
			t.Error("the value is still held after 7 s")
		}
		m.unheard.Store(false)
		pass(3 * time.Second)
		m.hasStrays(false)
	})
}

func TestNoStraysWithoutLending(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.static = true
		m.sees("ab")
		m.stores(peerstest.KeyOf("ab", "b"), lru.Entry{Value: []byte("v")})
		if m.rebalancer.Store.MayHaveStrays() {
			t.Error("the group may have strays")
		}
		pass(time.Minute)
		m.hasSent('b')
	})
}
