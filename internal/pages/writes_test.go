package pages_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestStatsReportWrites(t *testing.T) {
	body := ask(shown(t), http.MethodGet, pages.StatsPath).Body.String()
	for _, want := range []string{
		`"broadcasts":true`,
		`"writes":9,"write_errors":2,"write_seconds":{"sum":4,"buckets":[8,1]}`,
		`"revocations":11,"lease_waits":3`,
	} {
		if !strings.Contains(body, want) {
			t.Errorf("no %s in %s", want, body)
		}
	}
}

// broadcaster is a node that broadcasts or not.
type broadcaster struct {
	pages.Node
	broadcasts bool
}

func (b broadcaster) Stats() node.Stats {
	s := b.Node.Stats()
	hook.Edit(&s).Broadcasts = b.broadcasts
	return s
}

func TestLendingNodeReportsNoBroadcast(t *testing.T) {
	got := ours(t, show(t, pages.Config{}, broadcaster{Node: fake{}}))
	if !strings.Contains(got, "\np2pcache_broadcasting 0\n") {
		t.Errorf("want p2pcache_broadcasting 0 in\n%s", got)
	}
}

func TestAClusterBroadcastsIfAnyMemberDoes(t *testing.T) {
	for _, want := range []bool{false, true} {
		shows := make([]*pages.Pages, 3)
		nodes := nodetest.Start(t, 3, func(i int, c *node.Config) {
			shows[i] = pages.New(pages.Config{})
			c.Fallback, c.Insecure = shows[i], true
		})
		for i, p := range shows {
			p.Show(broadcaster{pages.Of(nodes[i]), want && i > 0}, zerolog.Nop())
			t.Cleanup(p.Close)
		}
		var doc pages.Cluster
		patiently(t, "all members answer", func() bool {
			doc = pages.Cluster{}
			read(t, shows[0], pages.ClusterPath, &doc)
			return !slices.ContainsFunc(doc.Members, func(m pages.MemberStats) bool { return m.Stats == nil })
		})
		if doc.Broadcasts != want {
			t.Errorf("the cluster broadcasts: %v, want %v", doc.Broadcasts, want)
		}
	}
}
