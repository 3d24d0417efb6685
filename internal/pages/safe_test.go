package pages_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func safety(t *testing.T, p *pages.Pages) (doc pages.Safety) {
	t.Helper()
	read(t, p, pages.SafePath, &doc)
	return doc
}

// blames reports whether a cluster is not safe because of a member.
func blames(doc pages.Safety, n *node.Node, text string) bool {
	return !doc.Safe && slices.ContainsFunc(doc.Reasons, func(r pages.Reason) bool {
		return r.Member == n.Self().Name && strings.Contains(r.Text, text)
	})
}

func TestUnsafeAsSoonAsMemberDies(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	nodetest.Group(t, nodes, "sessions", node.GroupConfig{Replicas: 2})
	nodetest.Group(t, nodes[:1], "mixed", node.GroupConfig{Replicas: 2})
	nodetest.Group(t, nodes[1:], "mixed", node.GroupConfig{})
	var records node.GroupConfig
	hook.Set(&records, hook.GroupConfig{IsAuxiliary: true})
	nodetest.Group(t, nodes, "records", records)
	var doc pages.Safety
	patiently(t, "it is safe", func() bool { doc = safety(t, shows[0]); return doc.Safe })
	if doc.Members != 3 || len(doc.Reasons) > 0 || !slices.Equal(doc.Unreplicated, []string{"mixed", "notes"}) {
		t.Errorf("got %+v", doc)
	}
	nodes[2].Close()
	if doc = safety(t, shows[0]); doc.Safe && doc.Members == 3 {
		t.Errorf("right after the crash: %+v", doc)
	}
	patiently(t, "it is safe again", func() bool { doc = safety(t, shows[0]); return doc.Safe && doc.Members == 2 })
}

func TestUnsafeWhileAnotherMemberIsNotReady(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	shows[2].SetUnready("starting")
	patiently(t, "the member is named", func() bool { return blames(safety(t, shows[0]), nodes[2], "is starting") })
}

func TestUnsafeWhileMemberLooksForItsSeeds(t *testing.T) {
	seed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	seed.Close()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Insecure: true})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond) // it retries in the background
	defer cancel()
	_ = n.Join(ctx, n.Self().GossipAddr, seed.Addr().String()) // so it may be the first member
	p := pages.New(pages.Config{})
	p.Show(pages.Of(n), zerolog.Nop())
	defer p.Close()
	p.SetReady()
	if doc := safety(t, p); doc.Safe && n.Ready() != nil {
		t.Errorf("it is safe to stop a member, although %v", n.Ready())
	}
}

func TestUnsafeIfMemberStateIsUnknown(t *testing.T) {
	nodes, p := nodetest.Start(t, 2, func(_ int, c *node.Config) { c.Insecure = true }), pages.New(pages.Config{})
	p.Show(pages.Of(nodes[0]), zerolog.Nop())
	defer p.Close()
	p.SetReady()
	patiently(t, "the member is named", func() bool { return blames(safety(t, p), nodes[1], "does not serve the admin API") })
}

func TestUnsafeWhileMemberIsOnlyRelay(t *testing.T) {
	// A cut such as "bca" means that b reaches c through a.
	for _, test := range []struct{ members, cuts, want string }{
		{"abc", "", ""},
		{"abc", "bca", "a"},
		{"abc", "bca cba", "a"},
		{"abcd", "bca cba", ""},
		{"abcd", "bca dba", "a"},
		{"abcd", "bca cbd", ""},
		{"abcde", "bda bea cda cea", "a"},
		{"abcde", "bda cea", ""},
	} {
		cuts := make(map[string][]pages.CutLink)
		for _, name := range strings.Split(test.members, "") {
			cuts[name] = nil
		}
		for _, cut := range strings.Fields(test.cuts) {
			cuts[cut[:1]] = append(cuts[cut[:1]], pages.CutLink{Member: cut[1:2], Via: cut[2:]})
		}
		got := ""
		for _, r := range pages.OnlyRelays(cuts) {
			got += r.Member
		}
		if got != test.want {
			t.Errorf("%+v: the only relays are %q", test, got)
		}
	}
}
