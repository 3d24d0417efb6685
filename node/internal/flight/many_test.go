package flight_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// many returns keys from one number to another.
func many(from, to int) (keys []flight.Key) {
	for i := from; i < to; i++ {
		keys = append(keys, flight.Key{Hash: uint64(i), Name: string(rune('a' + i))})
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
func names(after time.Duration, made *calls) flight.LoadMany {
	return func(ctx context.Context, keys []flight.Key, land func(int, flight.Outcome)) {
		all := ""
		for _, k := range keys {
			all += k.Name
		}
		made.note(all)
		time.Sleep(after)
		for i, k := range keys {
			land(i, flight.Outcome{Answer: flight.Answer{Data: []byte(k.Name)}, Err: ctx.Err()})
		}
	}
}

func TestCallersOfManyKeysShareTheirLoads(t *testing.T) {
	for behind, want := range map[bool][]string{
		false: {"abc", "d", "efg"},
		true:  {"abc", "d", "cd", "efg"}, // a write may have missed the load of c and d
	} {
		synctest.Test(t, func(t *testing.T) {
			g, made := newGroup(t), &calls{}
			g.behind = behind
			together(2, func(i int) {
				time.Sleep(time.Duration(i) * timeout / 4)
				keys := [][]flight.Key{many(0, 4), many(2, 7)}[i]
				for n, r := range g.DoMany(t.Context(), keys, 3, names(timeout/2, made)) {
					if r.Err != nil || string(r.Data) != keys[n].Name {
						t.Errorf("%s is %q, %v", keys[n].Name, r.Data, r.Err)
					}
				}
			})
			slices.Sort(made.keys)
			slices.Sort(want)
			if !slices.Equal(made.keys, want) {
				t.Errorf("behind %v: the loads were %q, want %q", behind, made.keys, want)
			}
		})
	}
}

func TestAClosedNodeLoadsNoneOfManyKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, made := newGroup(t), &calls{}
		g.stop()
		for _, r := range g.DoMany(t.Context(), many(0, 3), 2, names(0, made)) {
			if !errors.Is(r.Err, flight.ErrClosed) || len(made.keys) > 0 {
				t.Errorf("%d loads, %v", len(made.keys), r.Err)
			}
		}
	})
}

func TestManyKeysAreLoadedOnlyWhileSomebodyWaitsForTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began := newGroup(t), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), timeout/4)
		defer cancel()
		g.DoMany(ctx, many(0, 2), 2, func(ctx context.Context, _ []flight.Key, land func(int, flight.Outcome)) {
			land(0, flight.Outcome{})
			<-ctx.Done()
			if took := time.Since(began); took != timeout/4 {
				t.Errorf("the load was cancelled after %v, want %v", took, timeout/4)
			}
			land(1, flight.Outcome{Err: ctx.Err()})
		})
		synctest.Wait()
	})
}

// On a busy machine, a while can pass between the load of the last key and the end of its flight.
func TestTheLastOfManyKeysIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.stores = func() { time.Sleep(timeout / 10) }
		for _, r := range g.DoMany(t.Context(), many(0, 2), 2, func(_ context.Context, keys []flight.Key, land func(int, flight.Outcome)) {
			for i := range keys {
				land(i, flight.Outcome{Keep: &lru.Entry{}})
			}
		}) {
			if r.Err != nil {
				t.Error(r.Err)
			}
		}
	})
}
