package handoff_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/transport"
)

// loadsWith stores loaded values that are fresh for some time, and then stand in for an hour.
func (m *member) loadsWith(fresh time.Duration, keys ...string) {
	for _, key := range keys {
		e := lru.Entry{Value: []byte("v"), Version: m.rebalancer.Store.Clock.Now()}
		m.rebalancer.Store.Expiry.Apply(expiry.Life{Expires: true, Fresh: fresh, StaleIfError: time.Hour}, &e)
		m.rebalancer.Store.Raw.Set(key, e)
	}
}

func TestStaleEntriesFollowTheFreshOnes(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		keys := peerstest.KeysOf("ab", "b", 9)
		m.loadsWith(-time.Second, keys[:3]...)
		m.loadsWith(time.Minute, keys[3:6]...)
		m.loadsWith(-time.Second, keys[6:]...)
		m.sees("ab")
		var stale []bool
		for _, r := range m.peers['b'].Requests() {
			life, _, _ := expiry.CutLife([]byte(r.Life))
			stale = append(stale, life.IsStale())
		}
		if p := m.Progress(); len(stale) != 9 || slices.Index(stale, true) != 3 || p.Seen != 9 || p.Given != 9 {
			t.Errorf("stale: %v; the progress is %+v", stale, p)
		}
	})
}

func TestALeavingMemberCountsNoEntryThatItsHolderRefuses(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		key := peerstest.KeyOf("abc", "abc")
		m.sees("abc")
		m.loadsWith(-time.Second, key)
		m.peers['b'].Answers(transport.Response{Code: transport.NotCached}, 0)
		m.Stop()
		m.sees("bc")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := m.Leave(ctx, false)
		if p := m.Progress(); err != nil || p.Given != 0 || p.Refused != 1 {
			t.Errorf("%v; the progress is %+v", err, p)
		}
		m.hasSent('c') // it could only pass the entry on to b
	})
}

func TestAnEntryLingersAsAFreshValueOrNotAtAll(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.static = true
		m.sees("a")
		keys := peerstest.KeysOf("ab", "b", 3)
		m.loadsWith(2*hotTTL, keys[0])
		m.loadsWith(time.Minute, keys[1])
		m.loadsWith(-time.Second, keys[2])
		m.sees("ab")
		for i, want := range []time.Duration{hotTTL - moment, time.Minute - moment} {
			e, _ := m.rebalancer.Store.Raw.Get(keys[i])
			if got := m.rebalancer.Store.Expiry.LifeOf(&e); got != (expiry.Life{Expires: true, Fresh: want}) {
				t.Errorf("an entry lingers as %+v, want %v", got, want)
			}
		}
		if m.holds(keys[2]) {
			t.Error("a stale entry lingers")
		}
	})
}
