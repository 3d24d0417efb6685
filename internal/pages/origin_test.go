package pages_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// refused is a node whose origin fails, while that of others works.
type refused struct{ alone }

func (refused) Stats() node.Stats {
	return node.Stats{Groups: []node.GroupStats{{Name: "scores", OriginBroken: true, DelegatedLoads: 7}}}
}

func TestClusterPageReportsBrokenOrigin(t *testing.T) {
	var doc pages.Cluster
	read(t, show(t, pages.Config{}, refused{}), pages.ClusterPath, &doc)
	if got := doc.Members[0].Stats.Groups[0]; !got.OriginBroken || got.DelegatedLoads != 7 {
		t.Errorf("got %+v", got)
	}
}
