// Package bench measures how fast a cache answers. Callers ask for keys, more often for popular
// ones, and the time of each answer is recorded.
package bench

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sort"
	"strconv"
)

// MaxKeys is the largest Keys.Count. The table of popularities takes 8 bytes for each key.
const MaxKeys = 50_000_000

// Keys says which keys are requested and how often.
type Keys struct {
	Prefix string
	Count  int // the keys are Prefix0 to Prefix(Count-1); from 1 to MaxKeys

	// Zipf is the exponent of the popularity distribution: the key at rank r is requested in
	// proportion to 1/r^Zipf. If zero, all keys are equally popular.
	Zipf float64
}

// popularity is the cumulative distribution of the ranks. It is nil if all keys are equally
// popular.
type popularity []float64

func (k Keys) popularity() popularity {
	if k.Zipf == 0 {
		return nil
	}
	p, sum := make(popularity, k.Count), 0.0
	for i := range p {
		sum += math.Pow(float64(i+1), -k.Zipf)
		p[i] = sum
	}
	for i := range p {
		p[i] /= sum
	}
	return p
}

// picker chooses the keys for one caller.
type picker struct {
	keys Keys
	p    popularity
	rand *rand.Rand
}

func (k picker) next() string {
	if k.p == nil {
		return k.keys.name(k.rand.IntN(k.keys.Count))
	}
	u := k.rand.Float64()
	return k.keys.name(min(sort.SearchFloat64s(k.p, u), k.keys.Count-1))
}

func (k Keys) name(i int) string { return k.Prefix + strconv.Itoa(i) }

func (k Keys) validate() error {
	switch {
	case k.Count < 1 || k.Count > MaxKeys:
		return fmt.Errorf("the number of keys must be from 1 to %d, got %d", MaxKeys, k.Count)
	case k.Zipf < 0 || math.IsNaN(k.Zipf) || math.IsInf(k.Zipf, 0):
		return fmt.Errorf("the Zipf exponent must not be negative, got %v", k.Zipf)
	}
	return nil
}
