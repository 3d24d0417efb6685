package pages

import "github.com/p2pcache/p2pcache/node"

// SmallZone is a zone that is too small for a group's replicas. It has the fields of
// node.SmallZone.
type SmallZone struct {
	Zone string  `json:"zone"`
	Load float64 `json:"load"`
}

func smallZones(zones []node.SmallZone) (all []SmallZone) {
	for _, z := range zones {
		all = append(all, SmallZone(z))
	}
	return all
}
