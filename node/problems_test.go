package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func standalone(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	n, err := node.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

func listedOfKind(n *node.Node, kind node.ProblemKind) []node.Problem {
	return slices.DeleteFunc(n.Stats().Problems, func(p node.Problem) bool { return p.Kind != kind })
}

// wantListed checks that a node has exactly one problem of want's kind. want.Message is a part of
// its message.
func wantListed(t testing.TB, n *node.Node, want node.Problem) {
	t.Helper()
	got := listedOfKind(n, want.Kind)
	if len(got) != 1 {
		t.Fatalf("the problems are %+v, want %+v", got, want)
	}
	if p := got[0]; p.Critical != want.Critical || p.Subject != want.Subject || !strings.Contains(p.Message, want.Message) || p.Remedy == "" {
		t.Errorf("the problem is %+v, want %+v with a remedy", p, want)
	}
}

func wantNotListed(t testing.TB, n *node.Node, kind node.ProblemKind) {
	t.Helper()
	if got := listedOfKind(n, kind); len(got) > 0 {
		t.Errorf("the problems are %+v, want none", got)
	}
}

func TestProblemsListAFailingOriginWhileItFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := standalone(t, node.Config{})
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
			if strings.HasPrefix(key, "failing") {
				return node.Value{}, errors.New("GET https://app:hunter2@db/a?sig=hunter2 failed:\n" + strings.Repeat("long ", 1e4))
			}
			return node.Value{}, node.ErrNotFound
		}})[0]
		serial := 0
		get := func(prefix string, times int) {
			for range times {
				serial++
				g.Get(t.Context(), fmt.Sprint(prefix, serial))
			}
		}
		down := node.Problem{
			Kind: node.ProblemOriginFailing, Critical: true, Subject: "scores", Message: "last error: GET https://xxxxx@db/a?xxxxx failed: long",
		}
		for range 5 { // single failures among many loads
			get("failing", 1)
			wantNotListed(t, n, down.Kind)
			get("absent", 15)
		}
		get("failing", 3)
		wantListed(t, n, down)
		get("absent", 10)
		wantNotListed(t, n, down.Kind)

		for range 3 { // a fourth of the loads
			get("failing", 1)
			get("absent", 3)
		}
		wantListed(t, n, node.Problem{Kind: down.Kind, Subject: "scores", Message: "3 of the last 12 loads"})
		time.Sleep(10 * time.Second)
		wantNotListed(t, n, down.Kind)

		get("failing", 3)
		time.Sleep(time.Minute)
		wantListed(t, n, down)
		time.Sleep(time.Minute) // without loads
		wantNotListed(t, n, down.Kind)
	})
}

func TestProblemsOfManyFailingGroupsAreBounded(t *testing.T) {
	n := standalone(t, node.Config{})
	fail := func(ctx context.Context, _ string) (node.Value, error) { return loadAsNamed(ctx, "failing") }
	for i := range 50 {
		g := nodetest.Group(t, []*node.Node{n}, fmt.Sprint("g", i), node.GroupConfig{Load: fail})[0]
		for _, key := range testKeys(3) {
			g.Get(t.Context(), key)
		}
	}
	got := n.Stats().Problems
	if len(got) != 20 || !strings.HasSuffix(got[19].Message, "last error: boom (and 30 more of this kind)") {
		t.Errorf("the problems are %+v", got)
	}
}

func TestProblemsListAnOriginThatFailsOnOneMemberAsAWarning(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		broken := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{}, errors.New("access denied")
		}})[0]
		nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{Load: loadAsNamed})
		time.Sleep(5 * time.Second)
		for _, key := range ownedBy(nodes[0], "scores", 8) {
			broken.Get(t.Context(), key)
			time.Sleep(time.Second)
		}
		wantListed(t, nodes[0], node.Problem{
			Kind: node.ProblemOriginFailing, Subject: "scores", Message: "on this member only, so other members load on its behalf; last error: access denied",
		})
		wantNotListed(t, nodes[1], node.ProblemOriginFailing)
	})
}

func TestProblemsFollowFromWhatAddStatsAppends(t *testing.T) {
	now := time.Now()
	certificate := func(c node.CertificateStats) func(*node.Stats) {
		c.File, c.Subject = "origin.pem", "db"
		valid := node.CertificateStats{File: "valid.pem", NotAfter: now.Add(time.Hour)}
		return func(s *node.Stats) { s.Certificates = append(s.Certificates, c, valid, c) }
	}
	unencrypted := func(refused bool) func(*node.Stats) {
		return func(s *node.Stats) {
			s.Encryption.Unencrypted = []node.UnencryptedLink{{Member: "b", Cause: "why; upgrade it", Refused: refused}}
		}
	}
	smallZone := func(s *node.Stats) {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			s.Groups = append(s.Groups, node.GroupStats{Name: name, SmallZones: []node.SmallZone{{Zone: "east", Load: 2}}})
		}
	}
	for want, add := range map[node.Problem]func(*node.Stats){
		{Kind: node.ProblemCertificate, Subject: "origin.pem", Message: `"db" in origin.pem expires at`}: certificate(
			node.CertificateStats{NotAfter: now.Add(time.Hour), Expiring: true}),
		{Kind: node.ProblemCertificate, Critical: true, Subject: "origin.pem", Message: "expired at"}: certificate(
			node.CertificateStats{NotAfter: now.Add(-time.Hour), Expiring: true}),
		{Kind: node.ProblemCertificate, Critical: true, Subject: "origin.pem", Message: "not valid until"}: certificate(
			node.CertificateStats{NotBefore: now.Add(time.Hour), NotAfter: now.Add(2 * time.Hour)}),
		{Kind: node.ProblemLinkCut, Subject: "b", Message: "member b directly; relaying requests through c"}: func(s *node.Stats) {
			s.CutLinks = []node.CutLink{{Member: "b", Via: "c"}}
		},
		{Kind: node.ProblemUnencrypted, Subject: "b", Message: "member b is not encrypted: why"}: unencrypted(false),
		{Kind: node.ProblemUnencrypted, Critical: true, Subject: "b", Message: "refusing"}:       unencrypted(true),
		{Kind: node.ProblemZoneTooSmall, Subject: "east", Message: "a, b, c and 2 more"}:         smallZone,
	} {
		n := standalone(t, node.Config{})
		remove := node.AddStats(n, add)
		wantListed(t, n, want)
		remove()
		wantNotListed(t, n, want.Kind)
	}
}

func TestProblemsAreBoundedAndPrintableWhateverIsAdded(t *testing.T) {
	n := standalone(t, node.Config{})
	odd := "\x1b[2J\n\xff" + strings.Repeat("é", 1000)
	added := []node.Problem{{}, {Kind: node.ProblemKind(odd), Subject: odd, Message: odd, Remedy: odd}}
	for i := range 1000 {
		added = append(added, node.Problem{Kind: node.ProblemKind(fmt.Sprint("z", i))})
	}
	added = append(added, node.Problem{Kind: "zz", Critical: true})
	before := slices.Clone(added)
	node.AddStats(n, func(s *node.Stats) { s.Problems = added })
	got := n.Stats().Problems
	if len(got) != 200 || !got[0].Critical || !slices.Equal(added, before) {
		t.Fatalf("%d problems begin with %+v, or the caller's slice has changed", len(got), got[0])
	}
	for _, p := range got {
		text := string(p.Kind) + p.Subject + p.Message + p.Remedy
		if p.Kind == "" || len(text) > 3000 || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("got %+q", text)
		}
	}
}

func TestProblemsListInvalidationsThatArePendingOrAbandoned(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		cfg := node.Config{Gossip: "127.0.0.1:0", MinMembers: 2}
		s.over(0, &cfg)
		n := standalone(t, cfg)
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{Load: loadAsNamed})[0]
		if err := g.Remove(t.Context(), "Tom"); !errors.Is(err, node.ErrNoQuorum) {
			t.Fatal(err)
		}
		want := node.Problem{Kind: node.ProblemInvalidationsFailing, Subject: "scores", Message: "1 pending"}
		wantListed(t, n, want)
		time.Sleep(2 * time.Minute)
		want.Critical, want.Message = true, "will not be retried"
		wantListed(t, n, want)
		time.Sleep(5 * time.Minute)
		wantNotListed(t, n, want.Kind)
	})
}
