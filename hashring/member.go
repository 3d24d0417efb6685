package hashring

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// MaxWeight is the maximum weight of a member. Each unit of weight costs 20 to 40 KiB in every
// process of the cluster, so weights that arrive over the network must be bounded.
const MaxWeight = 100

// Member is a member of a ring.
type Member struct {
	// Name identifies the member and determines the positions of its virtual nodes. Any string is
	// valid, including the empty one.
	Name string

	// Weight is the member's share of the keys, relative to the other members. Zero and negative
	// values mean 1, and values above MaxWeight mean MaxWeight.
	Weight int

	// Zone is the member's failure domain, such as a rack or an availability zone. Empty means
	// unknown. Zones do not affect which member owns a hash, only which one holds the first
	// replica: see Ring.Owners.
	Zone string
}

// clamped returns m with a weight between 1 and MaxWeight.
func (m Member) clamped() Member {
	m.Weight = min(max(m.Weight, 1), MaxWeight)
	return m
}

// digest returns the contribution of m to the ring's fingerprint.
func (m Member) digest() uint64 {
	sum := xxhash.Sum64String(m.Name) ^ mix(uint64(m.Weight))
	if m.Zone != "" {
		sum ^= mix(xxhash.Sum64String(m.Zone) + increment)
	}
	return mix(sum)
}

func compareNames(a, b Member) int { return cmp.Compare(a.Name, b.Name) }

// sortedMembers returns the members with clamped weights, sorted by name. If a name is repeated, it
// keeps the last member with that name.
func sortedMembers(members []Member) []Member {
	sorted := slices.Clone(members)
	slices.SortStableFunc(sorted, compareNames)
	kept := sorted[:0]
	for i, m := range sorted {
		if i+1 == len(sorted) || sorted[i+1].Name != m.Name {
			kept = append(kept, m.clamped())
		}
	}
	return kept
}

// spansZones reports whether the members are in at least two known zones.
func spansZones(members []Member) bool {
	first := ""
	for _, m := range members {
		switch {
		case m.Zone == "" || m.Zone == first:
		case first == "":
			first = m.Zone
		default:
			return true
		}
	}
	return false
}
