package main_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// statsOf returns what the command stats prints of a cluster.
func statsOf(t *testing.T, doc pages.Cluster, flags ...string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(doc); err != nil {
			t.Error(err)
		}
	}))
	defer s.Close()
	r := p2p("", append([]string{"stats", "--server", s.URL}, flags...)...)
	if r.code != 0 {
		t.Fatalf("exit %d, %s", r.code, r.err)
	}
	return r.out
}

func TestStatsHasATableOfWrites(t *testing.T) {
	stats := &pages.Stats{BucketSeconds: []float64{0.001}, Groups: []pages.GroupStats{{
		Name: "notes", Writes: 1200, WriteErrors: 2, Revocations: 30, LeaseWaits: 4,
		WriteSeconds: pages.Histogram{Buckets: []uint64{1200, 0}},
	}}}
	doc := pages.Cluster{Members: []pages.MemberStats{
		{Member: pages.Member{Name: "a"}, Stats: stats},
		{Member: pages.Member{Name: "b"}, Stats: stats},
	}}
	const want = `

MEMBER  WRITES  UNKNOWN  P50    P99    REVOKED  LEASE-WAITS
a       1,200   2        500µs  990µs  30       4
b       1,200   2        500µs  990µs  30       4
all     2,400   4        500µs  990µs  60       8
`
	if got := statsOf(t, doc); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant at the end:%s", got, want)
	}
}

func TestStatsHasATableOfDownloads(t *testing.T) {
	stats := &pages.Stats{Groups: []pages.GroupStats{
		{Name: "files", Gets: map[node.Source]uint64{node.SourcePeer: 7}, Downloads: &pages.Downloads{Bytes: 3 << 20, Failures: 2}},
		{Name: "notes"},
	}}
	doc := pages.Cluster{Members: []pages.MemberStats{{Member: pages.Member{Name: "a"}, Stats: stats}, {Member: pages.Member{Name: "silent"}}}}
	const want = `

MEMBER  GROUP  DOWNLOADS  SENT    FAILED
a       files  7          3.0MiB  2
`
	if got := statsOf(t, doc); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant at the end:%s", got, want)
	}
}

func TestStatsCountsFailedGetsByCauseAndNotAsHits(t *testing.T) {
	stats := &pages.Stats{State: "ready", Groups: []pages.GroupStats{
		{
			Name: "prices", Gets: map[node.Source]uint64{node.SourceLocal: 500},
			FailedGets: map[node.FailureCause]uint64{node.FailureBehind: 1490, node.FailureOrigin: 3},
		},
		{Name: "users", FailedGets: map[node.FailureCause]uint64{node.FailureOrigin: 7}},
	}}
	doc := pages.Cluster{Members: []pages.MemberStats{{Member: pages.Member{Name: "a"}, Stats: stats}, {Member: pages.Member{Name: "silent"}}}}
	got := words(statsOf(t, doc))
	for _, want := range []string{"a serving 2,000 25.0% ", "MEMBER FAILED-GETS CAUSES a 1,500 change feed behind: 1,490; origin: 10"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in %s", want, got)
		}
	}
	if got := words(statsOf(t, doc, "--group", "users")); !strings.HasSuffix(got, "CAUSES a 7 origin: 7") {
		t.Errorf("with --group: got %s", got)
	}
}

func TestStatsShowsTheViewAndWhatAMinorityWaitsFor(t *testing.T) {
	doc := pages.Cluster{Self: "a", View: &pages.View{Number: 7, Leader: "b", Members: []string{"a", "b", "c"}, WaitingFor: []string{"b", "c"}}}
	doc.Problems = make([]pages.ClusterProblem, 2)
	doc.Problems[0].Kind, doc.Problems[0].Remedy = node.ProblemNoQuorum, "restart them"
	doc.Problems[1].Kind, doc.Problems[1].Remedy = node.ProblemReloadFailed, "reload"
	got := statsOf(t, doc)
	const view = "\n\nView 7 has 3 members, and its leader is b. a has no majority, and is waiting for b, c.\n"
	if !strings.Contains(got, view) || !strings.HasSuffix(got, "remedy: restart them\n") {
		t.Errorf("got\n%s", got)
	}
}

func TestStatsCountsTheWritesOfANode(t *testing.T) {
	startNode(t)
	want(t, p2p("", "put", "notes", "k", "v"), 0, "")
	want(t, p2p("", "rm", "notes", "k"), 0, "")
	if r := p2p("", "stats"); !strings.Contains(r.out, "LEASE-WAITS\nalone   2       0 ") {
		t.Errorf("exit %d, %s%s; want two writes", r.code, r.out, r.err)
	}
}

func TestStatsReportsSnapshots(t *testing.T) {
	stats := &pages.Stats{Groups: []pages.GroupStats{
		{Name: "files", Snapshot: &pages.Snapshot{State: "dropped", AgeSeconds: 90.5, Reason: "too old"}},
		{Name: "notes", Snapshot: &pages.Snapshot{State: "waiting", WaitingFor: []string{"d\x1b"}}},
		{Name: "pages", Snapshot: &pages.Snapshot{State: "restoring", Entries: 1000, Restored: 4}},
		{Name: "users", Snapshot: &pages.Snapshot{State: "restored", Entries: 3, Restored: 3}},
	}}
	doc := pages.Cluster{Members: []pages.MemberStats{
		{Member: pages.Member{Name: "a"}, Stats: stats},
		{Member: pages.Member{Name: "b"}, Stats: stats},
	}}
	const restored = "Snapshots of users on a and b were restored 0s ago: 6 of 6 entries.\n"
	const want = `

Snapshots of notes on a and b are waiting for d\x1b.
  If a member or its snapshot will not come back, run
  "p2pcache members forget --restore NAME". Stale values may then reappear.
Snapshots of files on a and b were dropped 1m30s ago.
  too old
Snapshots of pages on a and b are being restored: 8 of 2,000 entries.
` + restored
	if got := statsOf(t, doc); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant at the end:%s", got, want)
	}
	if got := statsOf(t, doc, "--group", "users"); !strings.HasSuffix(got, "\n\n"+restored) {
		t.Errorf("with --group: got\n%s", got)
	}
}

func TestStatsNamesMembersThatDelayWrites(t *testing.T) {
	doc := pages.Cluster{SlowWrites: []pages.SlowWrites{
		{Member: "b", Count: 3, LongestSeconds: 1.5, AgeSeconds: 12.3, Reason: "it owns the key"},
	}}
	const want = `

WAITED-FOR  SLOW-WRITES  LONGEST  AGO  REASON
b           3            1.5s     12s  it owns the key
`
	if got := statsOf(t, doc); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant at the end:%s", got, want)
	}
}
