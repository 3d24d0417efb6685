package visibility_test

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// watched is a store that allows watches.
type watched struct {
	*visibility.Store
	clock *hlc.Clock
}

func newWatched(t *testing.T) watched {
	t.Helper()
	s, clock := newStore(t)
	s.EnableWatches()
	return watched{s, clock}
}

func (s watched) set(key, value string, ttl time.Duration) {
	e := s.Expiry.Outcome(keystate.Answer{Data: []byte(value), TTL: ttl}).Keep
	e.Version = s.clock.Now()
	s.Raw.Set(key, *e)
}

// watch watches keys for the value "v".
func (s watched) watch(keys ...string) (*visibility.Watch, []visibility.KeyValue) {
	var values []visibility.KeyValue
	for _, key := range keys {
		values = append(values, visibility.KeyValue{Key: key, Value: "v"})
	}
	return s.Watch(values, nil)
}

func (s watched) isHit(key string) bool {
	var v visibility.Verdict
	return s.PeekChecked(key, &v) && v.IsPlainHit() && string(v.Entry.Value) == "v"
}

func TestAWatchEndsWhenAGetWouldMiss(t *testing.T) {
	for name, change := range map[string]func(s watched){
		"a new value": func(s watched) { s.set("b", "new", 0) },
		"a removal":   func(s watched) { s.Raw.Remove("b") },
		"a purge":     func(s watched) { s.Raw.Purge() },
		"a prefix":    func(s watched) { s.KeyState.Prefixes.Invalidate("b", s.clock.NowWrite()) },
		"the TTL":     func(watched) { time.Sleep(time.Hour) },
		"a shorter TTL": func(s watched) {
			s.set("b", "v", time.Second)
			time.Sleep(time.Second)
		},
		"an eviction": func(s watched) {
			for i := range 4000 {
				s.set(strconv.Itoa(i), string(make([]byte, 1<<10)), 0)
				s.Raw.Get(strconv.Itoa(i)) // so it is worth as much as b
				s.Raw.Get(strconv.Itoa(i))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newWatched(t)
				s.set("a", "v", 0)
				s.set("b", "v", time.Hour)
				w, _ := s.watch("a", "b")
				if !w.Holds(s.Now()) {
					t.Fatal("a new watch does not hold")
				}
				change(s)
				if s.isHit("b") || w.Holds(s.Now()) {
					t.Errorf("a Get hits: %v; the watch holds: %v", s.isHit("b"), w.Holds(s.Now()))
				}
			})
		})
	}
}

func TestWatchEndsWithShorterLivedReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWatched(t)
		s.set("a", "v", 0)
		w, _ := s.watch("a")
		s.set("a", "v", time.Second)
		w.Holds(s.Now())
		time.Sleep(time.Second)
		if w.Holds(s.Now()) {
			t.Error("the watch outlasts its value")
		}
	})
}

func TestWatchReturnsTheValuesThatItCannotConfirm(t *testing.T) {
	s := newWatched(t)
	s.set("same", "v", 0)
	s.set("other", "new", 0)
	w, unconfirmed := s.watch("missing", "same", "other")
	if w.Holds(s.Now()) || len(unconfirmed) != 2 || unconfirmed[0].Key != "missing" || unconfirmed[1].Key != "other" {
		t.Errorf("it holds: %v; unconfirmed: %v", w.Holds(s.Now()), unconfirmed)
	}
}

func TestWritesOfOtherKeysNeitherEndAWatchNorMakeItAllocate(t *testing.T) {
	s := newWatched(t)
	var keys []string
	for i := range 500 {
		keys = append(keys, "watched/"+strconv.Itoa(i))
		s.set(keys[i], "v", 0)
	}
	w, _ := s.watch(keys...)
	for i := range 5000 { // half of the places have a watched key
		key := strconv.Itoa(i)
		s.set(key, "1", 0)
		s.Raw.Remove(key)
		if !w.Holds(s.Now()) {
			t.Fatalf("the watch has ended with the key %s", key)
		}
	}
	allocs := testing.AllocsPerRun(1000, func() {
		s.Raw.Set("other", lru.Entry{})
		w.Holds(s.Now())
	})
	if allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

func TestAWatchKeepsItsEntriesInAStoreThatEvictsMuch(t *testing.T) {
	s := newWatched(t)
	s.set("a", "v", 0)
	w, _ := s.watch("a")
	value := string(make([]byte, 100))
	for i := range 100_000 { // ten times what fits
		s.set(strconv.Itoa(i), value, 0)
		if !w.Holds(s.Now()) {
			t.Fatalf("the entry was evicted after %d others", i)
		}
	}
}

// This needs real threads.
func TestAWatchHasEndedOnceAGetHasMissed(t *testing.T) {
	s := newWatched(t)
	var stop atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop.Store(true)
	writer.Go(func() {
		for n := 0; !stop.Load(); n++ {
			s.Raw.Set("key", lru.Entry{Value: strconv.AppendInt(nil, int64(n), 10)})
			if n%3 == 0 {
				s.Raw.Remove("key")
			}
		}
	})
	checked := 0
	for end := time.Now().Add(time.Second); time.Now().Before(end) || checked == 0; {
		first, _ := s.Raw.Peek("key")
		value := string(first.Value)
		w, _ := s.Watch([]visibility.KeyValue{{Key: "key", Value: value}}, nil)
		for w != nil {
			e, held := s.Raw.Peek("key")
			hasMissed := !held || string(e.Value) != value
			holds := w.Holds(s.Now())
			if hasMissed && holds {
				t.Fatalf("the value %s is gone, and its watch holds", value)
			}
			if !holds {
				checked++
				break
			}
		}
	}
}
