package keystate_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// many returns keys from one number to another.
func many(from, to int) (keys []keystate.Key) {
	for i := from; i < to; i++ {
		keys = append(keys, keystate.Key{Hash: uint64(i), Name: string(rune('a' + i))})
	}
	return keys
}

// calls notes the keys of each call of a LoadMany. Calls may run at once.
type calls struct {
	mu   sync.Mutex // guards keys
	keys []string
}

func (c *calls) note(keys string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keys = append(c.keys, keys)
}

// names returns a LoadMany whose values are the keys, and which notes its calls.
func names(after time.Duration, made *calls) keystate.LoadMany {
	return func(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
		all := ""
		for _, k := range keys {
			all += k.Name
		}
		made.note(all)
		time.Sleep(after)
		for i, k := range keys {
			finish(i, keystate.Outcome{Answer: keystate.Answer{Data: []byte(k.Name)}, Err: ctx.Err()})
		}
	}
}

func TestLoadManyIsSharedByItsCallers(t *testing.T) {
	for lacksLease, want := range map[bool][]string{
		false: {"abc", "d", "efg"},
		true:  {"abc", "d", "cd", "efg"}, // a write may have missed the load of c and d
	} {
		synctest.Test(t, func(t *testing.T) {
			g, made := newGroup(t), &calls{}
			if lacksLease {
				g.loseLease()
			}
			together(2, func(i int) {
				time.Sleep(time.Duration(i) * timeout / 4)
				keys := [][]keystate.Key{many(0, 4), many(2, 7)}[i]
				for n, r := range g.caller().DoMany(t.Context(), keys, 3, names(timeout/2, made)) {
					if r.Err != nil || string(r.Data) != keys[n].Name {
						t.Errorf("%s is %q, %v", keys[n].Name, r.Data, r.Err)
					}
				}
			})
			slices.Sort(made.keys)
			slices.Sort(want)
			if !slices.Equal(made.keys, want) {
				t.Errorf("without a lease %v: the loads were %q, want %q", lacksLease, made.keys, want)
			}
		})
	}
}

func TestLoadManyFailsOnAClosedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, made := newGroup(t), &calls{}
		g.stop()
		for _, r := range g.caller().DoMany(t.Context(), many(0, 3), 2, names(0, made)) {
			if !errors.Is(r.Err, keystate.ErrClosed) || len(made.keys) > 0 {
				t.Errorf("%d loads, %v", len(made.keys), r.Err)
			}
		}
	})
}

// On a busy machine, a while can pass between the load of the last key and the end of its flight.
func TestLoadManyWaitsForItsLastKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.stores = func() { time.Sleep(timeout / 10) }
		for _, r := range g.caller().DoMany(t.Context(), many(0, 2), 2, func(_ context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
			for i := range keys {
				finish(i, keystate.Outcome{Keep: &lru.Entry{}})
			}
		}) {
			if r.Err != nil {
				t.Error(r.Err)
			}
		}
	})
}

// beginAll begins or joins a flight for each number, which is both the key and its hash.
func (g *group) beginAll(numbers []int) (own []keystate.Flight, joined []*keystate.Flight) {
	own, joined = make([]keystate.Flight, len(numbers)), make([]*keystate.Flight, len(numbers))
	for i, n := range numbers {
		own[i].SetKey(uint64(n), strconv.Itoa(n), keystate.InBatch)
	}
	g.Fetches.BeginAll(own, keystate.Stamp{}, joined)
	return own, joined
}

// finishAll ends the flights that were begun. Each brings its key as the value to keep.
func (g *group) finishAll(own []keystate.Flight, joined []*keystate.Flight) (finished int) {
	var all []keystate.Ending
	for i := range own {
		if joined[i] == nil {
			value := []byte(own[i].Key())
			out := &keystate.Outcome{Answer: keystate.Answer{Data: value, Version: 2}, Keep: &lru.Entry{Value: value}}
			all = append(all, keystate.Ending{Flight: &own[i], Outcome: out})
		}
	}
	g.Fetches.FinishAll(all)
	return len(all)
}

// multiples returns count multiples of step, from 0 on.
func multiples(step, count int) []int {
	numbers := make([]int, count)
	for i := range numbers {
		numbers[i] = i * step
	}
	return numbers
}

func TestFetchManyHasOneFlightForEachKey(t *testing.T) {
	for _, step := range []int{1, 1 << 10} { // the keys are in all shards, or in one
		for _, count := range []int{0, 1, 254, 255, 256, 1000} {
			g, numbers := newGroup(t), multiples(step, count)
			first, joinedFirst := g.beginAll(append(numbers, numbers...))
			second, joinedSecond := g.beginAll(numbers)
			if n := g.finishAll(first, joinedFirst) + g.finishAll(second, joinedSecond); n != count {
				t.Fatalf("%d fetches of %d keys", n, count)
			}
			for i, other := range joinedSecond {
				if a, err := g.Fetches.Wait(t.Context(), other, time.Now(), 0); err != nil || string(a.Data) != second[i].Key() {
					t.Fatalf("key %s of %d came as %q, %v", second[i].Key(), count, a.Data, err)
				}
			}
			if n := g.finishAll(g.beginAll(numbers)); n != count {
				t.Errorf("%d of %d keys were fetched again after their flights had ended", n, count)
			}
		}
	}
}

func TestFetchManyDoesNotStoreAKeyThatAWriteOvertakes(t *testing.T) {
	g, numbers := newGroup(t), multiples(1, 300)
	own, joined := g.beginAll(numbers)
	const written = 299
	g.Invalidate(written, strconv.Itoa(written), 1, func(uint64) {}) // its clock is behind the fetch's version
	_, later := g.beginAll(numbers)
	g.finishAll(own, joined)
	for _, n := range numbers {
		if _, stored := g.store.Get(strconv.Itoa(n)); stored != (n != written) || (later[n] != nil) != (n != written) {
			t.Errorf("key %d: stored %v, joined %v", n, stored, later[n] != nil)
		}
	}
}
