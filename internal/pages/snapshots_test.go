package pages_test

import (
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// untroubled is a node without snapshots and slow writes, whose entries are at their holders.
type untroubled struct{ fake }

func (untroubled) Stats() node.Stats { return node.Stats{Groups: []node.GroupStats{{Name: "scores"}}} }

func TestSnapshotsAreOmittedIfDisabled(t *testing.T) {
	p := show(t, pages.Config{}, untroubled{})
	stats, metrics := ask(p, http.MethodGet, pages.StatsPath).Body.String(), ours(t, p)
	if all := stats + metrics; strings.Contains(all, "snapshot") || strings.Contains(all, "slow_writes") {
		t.Errorf("want no snapshots and no slow writes in\n%s", all)
	}
	if !strings.Contains(metrics, "\np2pcache_entries_complete 1\n") {
		t.Errorf("want complete entries in\n%s", metrics)
	}
}

func TestClusterPageReportsSnapshotsAndSlowWrites(t *testing.T) {
	var doc pages.Cluster
	read(t, show(t, pages.Config{}, alone{fake{peer: "node2"}}), pages.ClusterPath, &doc)
	if len(doc.Snapshots) != 1 || len(doc.SlowWrites) != 1 {
		t.Fatalf("got %+v and %+v, want one of each", doc.Snapshots, doc.SlowWrites)
	}
	s, w := doc.Snapshots[0], doc.SlowWrites[0]
	if s.State != node.SnapshotWaiting || s.Entries != 40 || s.WaitingFor.First[0] != "node2" ||
		s.AgeSeconds < time.Hour.Seconds() {
		t.Errorf("got %+v", s)
	}
	if w.Member != "node2" || w.Count != 2 || w.LongestSeconds != 1.5 || w.Reason == "" {
		t.Errorf("got %+v", w)
	}
}

// alone is a node without peers to ask.
type alone struct{ fake }

func (alone) Members() []node.Member { return []node.Member{one} }

func memberWith(name string, stats pages.Stats) pages.MemberStats {
	return pages.MemberStats{Member: pages.Member{Name: name}, Stats: &stats}
}

func sample(texts ...string) pages.Sample { return pages.Sample{Count: len(texts), First: texts} }

func TestSnapshotsAreSummedUpByState(t *testing.T) {
	waiting := func(age float64, awaited ...string) *pages.Snapshot {
		return &pages.Snapshot{State: "waiting", AgeSeconds: age, Entries: 10, WaitingFor: awaited}
	}
	members := []pages.MemberStats{
		memberWith("a", pages.Stats{Groups: []pages.GroupStats{
			{Name: "f", Snapshot: &pages.Snapshot{State: "restored", Entries: 5, Restored: 4}},
			{Name: "g", Snapshot: waiting(7, "e")},
		}}),
		memberWith("b", pages.Stats{Groups: []pages.GroupStats{{Name: "g", Snapshot: waiting(9, "d", "e")}}}),
		memberWith("earlier", pages.Stats{Groups: []pages.GroupStats{{Name: "g"}}}),
		{Member: pages.Member{Name: "silent"}},
	}
	want := []pages.Snapshots{
		{
			State: "waiting", AgeSeconds: 7, Entries: 20,
			Groups: sample("g"), Members: sample("a", "b"), WaitingFor: sample("d", "e"),
		},
		{State: "restored", Entries: 5, Restored: 4, Groups: sample("f"), Members: sample("a")},
	}
	if got := pages.SnapshotsOf(members, ""); !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v, want\n%+v", got, want)
	}
	if got := pages.SnapshotsOf(members, "f"); !reflect.DeepEqual(got, want[1:]) {
		t.Errorf("of one group: got\n%+v, want\n%+v", got, want[1:])
	}
}

func TestTheSumOfManySnapshotsIsShort(t *testing.T) {
	var stats pages.Stats
	for i := range 10_000 {
		dropped := &pages.Snapshot{State: "dropped", Reason: fmt.Sprint("part ", i, " is corrupt")}
		stats.Groups = append(stats.Groups, pages.GroupStats{Name: fmt.Sprint(i), Snapshot: dropped})
	}
	got := pages.SnapshotsOf([]pages.MemberStats{memberWith("a", stats)}, "")
	if text := fmt.Sprint(got); len(text) > 300 || got[0].Reasons.Count != 10_000 {
		t.Errorf("got %.400s", text)
	}
}

func TestSlowWritesAreGroupedByAwaitedMember(t *testing.T) {
	got := pages.SlowWritesOf([]pages.MemberStats{
		memberWith("a", pages.Stats{SlowWrites: []pages.SlowWrites{
			{Member: "c", Count: 1, LongestSeconds: 1, AgeSeconds: 20, Reason: "only"},
			{Member: "d", Count: 2, LongestSeconds: 3, AgeSeconds: 30, Reason: "earlier"},
		}}),
		memberWith("b", pages.Stats{SlowWrites: []pages.SlowWrites{
			{Member: "d", Count: 4, LongestSeconds: 2, AgeSeconds: 5, Reason: "later"},
		}}),
		{Member: pages.Member{Name: "silent"}},
	})
	want := []pages.SlowWrites{
		{Member: "d", Count: 6, LongestSeconds: 3, AgeSeconds: 5, Reason: "later"},
		{Member: "c", Count: 1, LongestSeconds: 1, AgeSeconds: 20, Reason: "only"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v, want\n%+v", got, want)
	}
}
