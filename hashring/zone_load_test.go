package hashring_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// ringOfWeights returns a ring whose zones have members of these weights.
func ringOfWeights(zones map[string][]int) *hashring.Ring {
	var members []hashring.Member
	for zone, weights := range zones {
		for i, weight := range weights {
			members = append(members, hashring.Member{Name: fmt.Sprint(zone, "-", i), Zone: zone, Weight: weight})
		}
	}
	return hashring.New(members...)
}

func TestZoneLoadsMatchOwners(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	const samples = 1 << 14
	eight := []int{1, 1, 1, 1, 1, 1, 1, 1}
	for _, zones := range []map[string][]int{
		{"a": eight, "b": {1}},
		{"a": eight, "b": {1, 1}},
		{"a": eight, "b": {4}},
		{"a": eight, "b": eight, "c": {1}},
		{"a": {1, 1}, "b": {1, 1}, "c": {1}},
		{"a": {3, 2, 1}, "b": {2}, "c": {1, 1}},
		{"a": {1, 1, 1, 1}, "b": {1}, "": {1, 2}},
		{"a": {4}, "b": {1}},
	} {
		ring := ringOfWeights(zones)
		for n, tolerance := range map[int]float64{2: 0.07, 3: 0.15, 32: 0.07} {
			owned, held := map[string]float64{}, map[string]float64{}
			for i := range uint64(samples) {
				owners := ring.Owners(nil, i*(math.MaxUint64/samples), n)
				owned[ring.Members()[owners[0]].Zone]++
				for _, owner := range owners {
					held[ring.Members()[owner].Zone]++
				}
			}
			loads := ring.ZoneLoads(n)
			if len(loads) < 2 {
				t.Errorf("%v, %d owners: got %v", zones, n, loads)
			}
			for _, got := range loads {
				want := held[got.Zone] / owned[got.Zone]
				if !(math.Abs(got.Load/want-1) < tolerance) { // this form also refuses NaN
					t.Errorf("%v, %d owners: got %v, want about %.2f", zones, n, got, want)
				}
			}
		}
	}
}

func TestEvenZonesHaveEqualLoads(t *testing.T) {
	ring := ringOfWeights(map[string][]int{"a": {1, 2}, "b": {1, 2}, "c": {1, 2}})
	for n := 2; n <= 3; n++ {
		for _, got := range ring.ZoneLoads(n) {
			if math.Abs(got.Load-float64(n)) > 1e-9 {
				t.Errorf("%d owners: got %v", n, got)
			}
		}
	}
}

func TestThereAreNoLoadsIfZonesHaveNoEffect(t *testing.T) {
	var empty *hashring.Ring
	for _, got := range [][]hashring.ZoneLoad{
		empty.ZoneLoads(2),
		ringOfWeights(map[string][]int{"a": {1, 1}, "": {1}}).ZoneLoads(2),
		ringOfWeights(map[string][]int{"a": {1, 1}, "b": {1}}).ZoneLoads(1),
	} {
		if got != nil {
			t.Errorf("got %v", got)
		}
	}
}
