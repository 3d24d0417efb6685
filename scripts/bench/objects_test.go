package bench

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
)

// The load of a program that reads an object store through a cache, such as a store of logs or
// metrics: it gets many parts of objects at once, and few of them are short.
const (
	shortestObject = 1 << 10
	longestObject  = 500 << 10
	objects        = 2000

	fewestObjects = 50 // in a batch
	mostObjects   = 500
)

// BenchmarkObjectStore gets batches of 50 to 500 values of 1 to 500 KiB.
func BenchmarkObjectStore(b *testing.B) {
	random := rand.New(rand.NewPCG(3, 4))
	lengths := make([]int, objects)
	for i := range lengths { // there are as many from 1 to 2 KiB as from 100 to 200 KiB
		lengths[i] = int(shortestObject * math.Pow(longestObject/shortestObject, random.Float64()))
	}
	for _, s := range systems(b) {
		b.Run("peer="+s.name, func(b *testing.B) {
			keys := s.fillWith(b, objects, func(i int) int { return lengths[i] })
			for _, callers := range []int{1, 16} {
				b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) { s.measure(b, callers, s.objectGetter(keys, lengths)) })
			}
		})
	}
}

// objectGetter gives each caller batches of its own. All systems get the same ones.
func (s system) objectGetter(keys []string, lengths []int) func(n int) func() error {
	return func(n int) func() error {
		random := rand.New(rand.NewPCG(5, uint64(n)))
		return func() error {
			count := fewestObjects + random.IntN(mostObjects-fewestObjects+1)
			from := random.IntN(objects - count + 1)
			sum := 0
			for _, length := range lengths[from : from+count] {
				sum += length
			}
			return check(s.getMany(context.Background(), keys[from:from+count]))(sum)
		}
	}
}
