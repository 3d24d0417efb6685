// Command probe checks that the standard library compiles, links and works with the overlay of
// scripts/simulate/overlay.sh. It exits with a status other than 0 if it does not.
package main

import (
	"hash/maphash"
	"log"
	randv1 "math/rand"
	"math/rand/v2"
	"os"
)

func main() {
	log.SetFlags(0)

	// The linker checks the edited go:linkname directives only if their functions are used.
	sum := randv1.Uint64() + rand.Uint64() + maphash.String(maphash.MakeSeed(), "")
	dir, err := os.MkdirTemp("", "probe")
	if err != nil {
		log.Fatal(err)
	}
	if err := os.Remove(dir); err != nil {
		log.Fatal(err)
	}

	type pair struct {
		number  int
		pointer *int
	}
	checkMap(func(i int) uint32 { return uint32(i) })
	checkMap(func(i int) uint64 { return sum + uint64(i) })
	checkMap(func(i int) string { return string(rune(i)) })
	checkMap(func(i int) *int { return &i })
	checkMap(func(i int) any { return &i })
	checkMap(func(i int) pair { return pair{i, &i} })
}

// checkMap checks that a map keeps its keys as it grows. It loses them if the overlay replaces the
// hash function in some operations and misses it in others, which the compiler cannot detect.
func checkMap[K comparable](newKey func(int) K) {
	var keys []K
	values := map[K]int{}
	for i := range 100 {
		key := newKey(i)
		keys = append(keys, key)
		values[key] = i + 1
	}
	for i, key := range keys {
		if values[key] != i+1 {
			log.Fatalf("a %T has lost a key", values)
		}
		delete(values, key)
	}
	if len(values) > 0 {
		log.Fatalf("a %T has kept a deleted key", values)
	}
}
