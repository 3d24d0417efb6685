package lru_test

import (
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

func Example() {
	cache, err := lru.New(lru.Config{MaxBytes: 1 << 20})
	if err != nil {
		fmt.Println(err)
		return
	}

	cache.Set("Tom", lru.Entry{Value: []byte("630"), TTL: time.Minute})
	if e, ok := cache.Get("Tom"); ok {
		fmt.Printf("Tom: %s, expires in %v\n", e.Value, e.TTL.Round(time.Minute))
	}

	fmt.Println("removed:", cache.Remove("Tom"))
	_, ok := cache.Get("Tom")
	fmt.Println("found:", ok)
	// Output:
	// Tom: 630, expires in 1m0s
	// removed: true
	// found: false
}

// A full cache evicts entries to stay within its budget.
func ExampleCache_Stats() {
	cache, err := lru.New(lru.Config{MaxBytes: 1 << 20})
	if err != nil {
		fmt.Println(err)
		return
	}

	value := make([]byte, 1<<10)
	for i := range 2000 {
		cache.Set(fmt.Sprint(i), lru.Entry{Value: value})
	}
	stats := cache.Stats()
	fmt.Println("within the budget:", cache.Bytes() <= cache.MaxBytes())
	fmt.Println("cached or evicted:", stats.Owned.Entries+int(stats.Evictions))
	// Output:
	// within the budget: true
	// cached or evicted: 2000
}
