package visibility_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

func newStore(t *testing.T) (*visibility.Store, *hlc.Clock) {
	t.Helper()
	cache, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	s, clock, keys := &visibility.Store{Uptime: new(uptime.Clock), Meter: new(meter.Counters)}, new(hlc.Clock), new(keystate.Table)
	s.Uptime.Init()
	s.Meter.Init("g", new(meter.TopKeys), s.SampleHit)
	// Without goroutines, the entries of a removed prefix stay in the cache.
	tasks := new(task.Scope)
	tasks.Close(0)
	members := new(peers.Set)
	members.Init(peers.Config{Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Tasks: tasks, Clock: clock})
	s.Authority, s.Members = new(authority.Node), members.NewGroupRing("g", 0)
	keys.Init(keystate.Config{
		Recheck: &s.Recheck, Authority: s.Authority, Context: t.Context(), Tasks: tasks, Clock: clock,
		Cache: cache, Hash: xxhash.Sum64String,
	})
	policy := &expiry.Policy{Clock: clock}
	policy.SetTimes(expiry.Times{StaleFor: time.Minute})
	s.Raw, s.Expiry, s.KeyState = cache, policy, keys
	s.Near = new(nearcache.Node).NewCoordinator(nearcache.CoordinatorConfig{Cache: cache, KeyState: keys, Recheck: &s.Recheck})
	return s, clock
}

// uses returns for what the store offers its entry of a key.
func uses(s *visibility.Store, key string) string {
	var v visibility.Verdict
	s.ReadChecked(key, &v)
	_, served := s.Lookup(key)
	_, fresh := s.Fresh(key)
	_, revalidated := s.Previous(key)
	return fmt.Sprintf("served %v, fresh %v, handed over %v, revalidated %v", served, fresh, v.Visible, revalidated)
}

func TestStaleValueIsServedAndHandedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, clock := newStore(t)
		e := s.Expiry.Outcome(keystate.Answer{Data: []byte("v"), TTL: time.Second}).Keep
		e.Version = clock.Now()
		s.KeyState.PutIfNewer(1, "a", *e)
		if got := uses(s, "a"); strings.Contains(got, "false") {
			t.Errorf("fresh: %s", got)
		}
		time.Sleep(2 * time.Second)
		if got := uses(s, "a"); got != "served true, fresh false, handed over true, revalidated true" {
			t.Errorf("stale: %s", got)
		}
	})
}

func TestTheEntriesOfARemovedPrefixAreHidden(t *testing.T) {
	s, clock := newStore(t)
	for _, key := range []string{"a/1", "b/1"} {
		s.KeyState.PutIfNewer(xxhash.Sum64String(key), key, lru.Entry{Kind: lru.Owned, Version: clock.Now()})
	}
	s.KeyState.Prefixes.Invalidate("a/", clock.NowWrite())
	_, held := s.Raw.Get("a/1")
	_, served := s.Lookup("a/1")
	if _, revalidated := s.Previous("a/1"); !held || served || revalidated {
		t.Errorf("held %v: %s", held, uses(s, "a/1"))
	}
	if got := uses(s, "b/1"); strings.Contains(got, "false") {
		t.Errorf("another prefix: %s", got)
	}
}

// The heartbeat that ends the hiding skips an entry that has expired meanwhile.
func TestLongReadSkipsEntriesExpiredBeforeReveal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newStore(t)
		s.Raw.Set("b", lru.Entry{Kind: lru.Hot, TTL: time.Second})
		s.ReadManyChecked([]string{"a", "b"}, new(visibility.Verdict), func(i int, found bool) {
			if found {
				t.Errorf("key %d was found", i)
			}
			time.Sleep(time.Second)
			s.Recheck.Reveal()
		})
	})
}

func TestEntriesAreHiddenWithoutALease(t *testing.T) {
	s, clock := newStore(t)
	s.KeyState.PutIfNewer(1, "a", lru.Entry{Kind: lru.Owned, Version: clock.Now()})
	s.Authority.Init(authority.Config{})
	if got := uses(s, "a"); strings.Contains(got, "true") {
		t.Error(got)
	}
	s.ReadManyChecked([]string{"a"}, new(visibility.Verdict), func(_ int, found bool) {
		if found {
			t.Error("a read of many keys finds the entry")
		}
	})
	if !s.PeekInView("a", new(visibility.Verdict)) {
		t.Error("a member of the same view does not get the entry")
	}
}
