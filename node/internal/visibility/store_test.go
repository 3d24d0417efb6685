package visibility_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

func newStore(t *testing.T) (*visibility.Store, *hlc.Clock) {
	t.Helper()
	cache, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	clock, flights := new(hlc.Clock), new(keystate.Table)
	// Without goroutines, the entries of a removed prefix stay in the cache.
	tasks := new(task.Group)
	tasks.Close(0)
	flights.Init(keystate.Config{Standing: new(standing.Node), Context: t.Context(), Tasks: tasks, Clock: clock, Cache: cache, Hash: xxhash.Sum64String})
	policy := &expiry.Policy{Clock: clock}
	policy.SetTimes(expiry.Times{StaleFor: time.Minute})
	return &visibility.Store{Cache: cache, Expiry: policy, KeyState: flights, Tenure: new(tenure.Node)}, clock
}

// uses returns for what the store offers its entry of a key.
func uses(s *visibility.Store, key string) string {
	e, _ := s.Get(key)
	_, served := s.Lookup(key)
	_, fresh := s.Fresh(key)
	_, handedOver := s.ForPeek(key, &e, new(keystate.Answer))
	_, revalidated := s.Previous(key)
	return fmt.Sprintf("served %v, fresh %v, handed over %v, revalidated %v", served, fresh, handedOver, revalidated)
}

func TestAStaleValueIsServedAndHandedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, clock := newStore(t)
		e := s.Expiry.Outcome(keystate.Answer{Data: []byte("v"), TTL: time.Second}, lru.Owned).Keep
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
	s.KeyState.InvalidatePrefix("a/", clock.NowWrite())
	e, held := s.Get("a/1")
	_, served := s.Lookup("a/1")
	if _, revalidated := s.Previous("a/1"); !held || served || revalidated || s.IsTrustedValue(&e) {
		t.Errorf("held %v: %s", held, uses(s, "a/1"))
	}
	if got := uses(s, "b/1"); strings.Contains(got, "false") {
		t.Errorf("another prefix: %s", got)
	}
}
