package lru_test

import (
	"math"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

func TestOnlyACopyKeepsItsTagInEveryFormOfRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(t, lru.Config{})
		for form := range 2 * 2 * 2 * 2 * 2 * 3 * 3 {
			pick := func(n int) (i int) { i, form = form%n, form/n; return i }
			key := strings.Repeat("k", []int{1, 300}[pick(2)])
			want := lru.Entry{
				Value:   make([]byte, []int{0, 300}[pick(2)]),
				Kind:    lru.Kind(pick(2)),
				Mark:    uint64(pick(2)),
				Tag:     []uint64{0, math.MaxUint64 - 1}[pick(2)],
				TTL:     []time.Duration{0, time.Hour, 1 << 60}[pick(3)],
				Version: []uint64{0, 7, uint64(time.Now().UnixNano())}[pick(3)],
			}
			c.Set(key, want)
			if want.Kind == lru.Owned {
				want.Tag = 0
			}
			got := lru.Entry{Tag: 1}
			if !c.Read(key, &got) || !reflect.DeepEqual(got, want) {
				t.Fatalf("a key of %d bytes has %+v, want %+v", len(key), got, want)
			}
		}
	})
}
