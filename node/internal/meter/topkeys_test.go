package meter_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/meter"
)

func key(i int) meter.Key { return meter.Key{Group: "g", Key: fmt.Sprint("key", i)} }

// TestTopKeysFindsTheMostRequestedKeysAmongMany compares a Counter with a map that counts all keys.
func TestTopKeysFindsTheMostRequestedKeysAmongMany(t *testing.T) {
	var c meter.TopKeys
	exact := map[meter.Key]uint64{}
	random := rand.New(rand.NewPCG(1, 2))
	zipf := rand.NewZipf(random, 1.2, 1, 100_000)
	for range 200_000 {
		k := key(int(zipf.Uint64()))
		exact[k]++
		c.Add(k, 1)
	}
	var want []meter.Count
	for k, n := range exact {
		want = append(want, meter.Count{Key: k, Gets: n})
	}
	slices.SortFunc(want, func(a, b meter.Count) int {
		return cmp.Or(cmp.Compare(b.Gets, a.Gets), strings.Compare(a.Key.Key, b.Key.Key))
	})
	got, _ := c.Top(10)
	for i := range got {
		if got[i].Key != want[i].Key || got[i].Gets > want[i].Gets || got[i].Gets < want[i].Gets*9/10 {
			t.Errorf("place %d: %+v, want %+v", i+1, got[i], want[i])
		}
	}
}

func TestTopKeysForgetsKeysThatAreNoLongerRequested(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c meter.TopKeys
		want := func(counted time.Duration, gets ...uint64) {
			t.Helper()
			top, within := c.Top(10)
			for i := range top {
				if len(gets) != len(top) || top[i] != (meter.Count{Key: key(i), Gets: gets[i]}) {
					t.Fatalf("%+v, want Gets %v", top, gets)
				}
			}
			if len(top) != len(gets) || within != counted {
				t.Errorf("%d keys counted for %v, want %d for %v", len(top), within, len(gets), counted)
			}
		}
		want(0)
		c.Add(key(0), 7)
		time.Sleep(meter.TopWindow + time.Minute)
		c.Add(key(0), 4)
		c.Add(key(1), 3)
		want(meter.TopWindow+time.Minute, 11, 3)
		time.Sleep(meter.TopWindow)
		want(meter.TopWindow+time.Minute, 4, 3)
	})
}
