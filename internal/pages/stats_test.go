package pages_test

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

func TestFailedGetsAreNotHits(t *testing.T) {
	var stats pages.Stats
	read(t, shown(t), pages.StatsPath, &stats)
	if hits, gets := stats.Groups[0].Hits(); hits != 8 || gets != 20 {
		t.Errorf("%d hits in %d Gets, want 8 in 20", hits, gets)
	}
}

func TestHistoryHasTheFailedGetsOfEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		p := show(t, pages.Config{}, edited{edit: func(s *node.Stats) {
			s.Groups[0].FailedGets = map[node.FailureCause]uint64{
				node.FailureBehind: uint64(time.Since(began).Seconds()), node.FailureOrigin: 7,
			}
			s.Groups = append(s.Groups, s.Groups[0])
		}})
		time.Sleep(11 * time.Second)
		var steps []pages.Step
		read(t, p, pages.HistoryPath+"/own", &steps)
		want := map[node.FailureCause]uint64{node.FailureBehind: 10}
		if len(steps) != 2 || !maps.Equal(steps[1].FailedGets, want) {
			t.Errorf("got %+v, want two steps with %v", steps, want)
		}
	})
}

// uneven is a node that finds a zone too small.
type uneven struct{ alone }

func (uneven) Stats() node.Stats {
	g := node.GroupStats{Name: "scores"}
	hook.Edit(&g).SmallZones = []hook.SmallZone{{Zone: "b", Load: 8}}
	return node.Stats{Groups: []node.GroupStats{g}}
}

func TestClusterPageReportsSmallZones(t *testing.T) {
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
