package lru_test

import (
	"math"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/lru"
)

func TestNewAcceptsGoodAndRefusesBadConfiguration(t *testing.T) {
	for _, test := range []struct {
		name     string
		config   lru.Config
		maxBytes int64  // of the cache, if err is empty
		err      string // prefix of the error
	}{
		{"zero is 64 MiB", lru.Config{}, 64 << 20, ""},
		{"a budget is kept as it is", lru.Config{MaxBytes: 1_000_003}, 1_000_003, ""},
		{"2 KiB is enough", lru.Config{MaxBytes: 2048}, 2048, ""},
		{"all may be hot", lru.Config{HotShare: 1}, 64 << 20, ""},
		{"no bound in practice", lru.Config{MaxBytes: math.MaxInt64, HotShare: 1}, math.MaxInt64, ""},
		{"less than 2 KiB", lru.Config{MaxBytes: 2047}, 0, "lru: MaxBytes must be at least 2048, got 2047"},
		{"negative budget", lru.Config{MaxBytes: -1}, 0, "lru: MaxBytes must be at least 2048, got -1"},
		{"negative share", lru.Config{HotShare: -0.5}, 0, "lru: HotShare must be greater than 0 and at most 1, got -0.5"},
		{"more than all", lru.Config{HotShare: 1.5}, 0, "lru: HotShare must be greater than 0 and at most 1, got 1.5"},
		{"a conflict", lru.Config{HotFillsFree: true, IgnoreOverhead: true}, 0, "lru: HotFills"},
		{"not a number", lru.Config{HotShare: math.NaN()}, 0, "lru: HotShare must be greater than 0 and at most 1, got NaN"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, err := lru.New(test.config)
			switch {
			case test.err != "":
				if err == nil || !strings.HasPrefix(err.Error(), test.err) {
					t.Errorf("the error is %v, want one that begins %q", err, test.err)
				}
			case err != nil:
				t.Error(err)
			case c.MaxBytes() != test.maxBytes:
				t.Errorf("MaxBytes is %d, want %d", c.MaxBytes(), test.maxBytes)
			case !set(c, "key", lru.Entry{Kind: lru.Hot}) && c.MaxBytes() > lru.MinMaxBytes:
				t.Error("a hot copy was refused")
			}
		})
	}
}

// The padding of a shard depends on the allocator, which another release of Go may change.
func TestAShardBeginsACacheLine(t *testing.T) {
	for range 10 {
		if at := newCache(t, lru.Config{}).ShardAddress(); at%64 != 0 {
			t.Fatalf("a shard is at %#x", at)
		}
	}
}
