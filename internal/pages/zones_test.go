package pages_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// uneven is a node that finds a zone too small.
type uneven struct{ alone }

func (uneven) Stats() node.Stats {
	return node.Stats{Groups: []node.GroupStats{{Name: "scores", SmallZones: []node.SmallZone{{Zone: "b", Load: 8}}}}}
}

func TestTheClusterTellsOfSmallZones(t *testing.T) {
	var doc pages.Cluster
	read(t, show(t, pages.Config{}, uneven{}), pages.ClusterPath, &doc)
	want := []pages.SmallZone{{Zone: "b", Load: 8}}
	if got := doc.Members[0].Stats.Groups[0].SmallZones; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	even := ask(show(t, pages.Config{}, untroubled{}), http.MethodGet, pages.StatsPath).Body.String()
	if strings.Contains(even, "small_zones") {
		t.Errorf("want no small zones in\n%s", even)
	}
}
