package meter_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

func TestRatesResistScans(t *testing.T) {
	store, _ := lru.New(lru.Config{MaxBytes: 1 << 20})
	now := time.Now()
	rates, hot := meter.Rates{Store: store, Since: now}, xxhash.Sum64String("hot")
	for i := range 2000 {
		if i%40 == 0 {
			rates.Observe(hot, now)
		}
		if rate := rates.Observe(xxhash.Sum64String(strconv.Itoa(i)), now); rate >= meter.HotQPS {
			t.Fatalf("key %d was asked for once, and has the rate %v", i, rate)
		}
	}
	if rate := rates.Observe(hot, now.Add(time.Second)); rate < 40 {
		t.Errorf("50 queries in the last second give the rate %v", rate)
	}
	if rate := rates.Observe(hot, now.Add(3*time.Second)); rate != 1 {
		t.Errorf("after a second without a query, the rate is %v", rate)
	}
}
