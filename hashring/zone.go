package hashring

import (
	"maps"
	"slices"
)

// ZoneLoad describes how much data the members of a zone store, including replicas, relative to the
// data that they own.
type ZoneLoad struct {
	Zone string

	// Load is the number of hashes for which the zone's members are among the first n owners,
	// divided by the number of hashes that they own. It is n if the zones are balanced. With one
	// member in one zone and eight in another, the single member has a load of 9.
	Load float64
}

// ZoneLoads returns the load of each known zone, sorted by zone, if every hash is stored on its
// first n [Ring.Owners]. It returns nil if zones do not affect those owners.
//
// The loads are expected values, which depend on zones and weights but not on names. For n above 2,
// they are estimates. The cost is proportional to n times the number of members.
func (r *Ring) ZoneLoads(n int) []ZoneLoad {
	if r.Len() == 0 || !r.multiZone || n < 2 {
		return nil
	}
	weights, total := map[string]float64{}, 0.0
	for _, m := range r.members {
		weights[m.Zone] += float64(m.Weight)
		total += float64(m.Weight)
	}
	shares := r.sharesOfTwo(weights, total)
	for range min(n, r.Len()) - 2 {
		r.addPlace(shares)
	}
	held := map[string]float64{}
	for i, m := range r.members {
		held[m.Zone] += shares[i]
	}
	var loads []ZoneLoad
	for _, zone := range slices.Sorted(maps.Keys(weights)) {
		if zone != "" {
			loads = append(loads, ZoneLoad{Zone: zone, Load: held[zone] * total / weights[zone]})
		}
	}
	return loads
}

// sharesOfTwo returns for each member the share of all hashes of which it is the first or second
// owner. weights has the weight of each zone, and total is their sum.
func (r *Ring) sharesOfTwo(weights map[string]float64, total float64) []float64 {
	// An owner spreads its hashes over the members that may come second, by their weights. These
	// are the shares that one unit of weight gets from each zone, from all known zones, and from
	// all members without a zone.
	fromZone, fromKnown, fromUnknown := map[string]float64{}, 0.0, 0.0
	for _, m := range r.members {
		weight := float64(m.Weight)
		if m.Zone == "" {
			fromUnknown += weight / total / (total - weight)
			continue
		}
		share := weight / total / (total - weights[""] - weights[m.Zone])
		fromZone[m.Zone] += share
		fromKnown += share
	}
	shares := make([]float64, len(r.members))
	for i, m := range r.members {
		weight := float64(m.Weight)
		second := fromUnknown + fromKnown - fromZone[m.Zone]
		if m.Zone == "" {
			second = fromUnknown - weight/total/(total-weight)
		}
		shares[i] = weight/total + weight*second
	}
	return shares
}

// addPlace adds one more owner of each hash to the members' shares. Zones do not affect it. So a
// member gets a part by its weight, and by the share of hashes that it does not hold yet.
func (r *Ring) addPlace(shares []float64) {
	claim := func(i int) float64 { return float64(r.members[i].Weight) * max(1-shares[i], 0) }
	sum := 0.0
	for i := range shares {
		sum += claim(i)
	}
	for i := range shares {
		shares[i] = min(shares[i]+claim(i)/sum, 1)
	}
}
