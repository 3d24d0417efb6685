package flight_test

import (
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// beginAll begins or joins a flight for each number, which is both the key and its hash.
func (g *group) beginAll(numbers []int) (own []flight.Flight, joined []*flight.Flight) {
	own, joined = make([]flight.Flight, len(numbers)), make([]*flight.Flight, len(numbers))
	for i, n := range numbers {
		own[i].SetKey(uint64(n), strconv.Itoa(n))
	}
	g.BeginAll(own, flight.Stamp{}, joined)
	return own, joined
}

// finishAll ends the flights that were begun. Each brings its key as the value to keep.
func (g *group) finishAll(own []flight.Flight, joined []*flight.Flight) (finished int) {
	var all []flight.Ending
	for i := range own {
		if joined[i] == nil {
			value := []byte(own[i].Key())
			out := &flight.Outcome{Answer: flight.Answer{Data: value, Version: 2}, Keep: &lru.Entry{Value: value}}
			all = append(all, flight.Ending{Flight: &own[i], Outcome: out})
		}
	}
	g.FinishAll(all)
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

func TestManyKeysHaveOneFetchEach(t *testing.T) {
	for _, step := range []int{1, 1 << 10} { // the keys are in all shards, or in one
		for _, count := range []int{0, 1, 254, 255, 256, 1000} {
			g, numbers := newGroup(t), multiples(step, count)
			first, joinedFirst := g.beginAll(append(numbers, numbers...))
			second, joinedSecond := g.beginAll(numbers)
			if n := g.finishAll(first, joinedFirst) + g.finishAll(second, joinedSecond); n != count {
				t.Fatalf("%d fetches of %d keys", n, count)
			}
			for i, other := range joinedSecond {
				if a, err := g.Wait(t.Context(), other); err != nil || string(a.Data) != second[i].Key() {
					t.Fatalf("key %s of %d came as %q, %v", second[i].Key(), count, a.Data, err)
				}
			}
			if n := g.finishAll(g.beginAll(numbers)); n != count {
				t.Errorf("%d of %d keys were fetched again after their flights had ended", n, count)
			}
		}
	}
}

func TestAWriteOvertakesOneOfManyFetches(t *testing.T) {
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
