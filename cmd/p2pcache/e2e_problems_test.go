package main_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestMembersListsEachProblemOnceWithItsRemedy(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 2)
	slices.SortFunc(nodes, func(a, b *node.Node) int { return strings.Compare(a.Self().Name, b.Self().Name) })
	for i, n := range nodes {
		nodeadmin.Handler(n) // the member then serves the pages on its own address too
		node.AddStats(n, func(s *node.Stats) {
			s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemCertificate, Message: "cert.pem expires soon", Remedy: "renew it"})
			if i == 1 {
				s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemNotJoined, Critical: true, Message: "rejected\x1b[2J\n", Remedy: "check the secret"})
			}
		})
	}
	first, second := nodes[0].Self(), nodes[1].Self()
	ask := func(args ...string) (r result) {
		eventually(t, waitTimeout, "both members answer", func() bool {
			r = p2p("", append(args, "--server", first.HTTPAddr)...)
			return r.code == 0 && strings.Contains(r.out, "check the secret")
		})
		return r
	}
	want := "\n\nPROBLEMS\ncritical on " + second.Name + ": rejected [2J \n  remedy: check the secret\n" +
		"warning on " + first.Name + ", " + second.Name + ": cert.pem expires soon\n  remedy: renew it\n"
	if r := ask("members"); !strings.HasSuffix(r.out, want) || !strings.Contains(r.out, " not-joined ") || strings.Contains(r.err, "Cannot list") {
		t.Errorf("got\n%s%s\nwant the state not-joined, and at the end:%s", r.out, r.err, want)
	}
	var doc pages.ClusterProblems
	r := ask("members", "--json")
	if err := json.Unmarshal([]byte(r.out), &doc); err != nil || len(doc.Problems) != 2 || len(doc.Problems[1].Members) != 2 || strings.Count(r.out, "renew it") != 1 {
		t.Errorf("--json: got %s, %v", r.out, err)
	}
}

func TestMembersNamesTheMembersWhoseProblemsAreUnknown(t *testing.T) {
	t.Parallel()
	for safety, want := range map[string][2]string{
		`no JSON`: {"Cannot check for problems", `"problems_unknown":["a","b"]`},
		`{"safe":true,"problems":[],"problems_unknown":["b"]}`: {"Cannot list the problems of b: ", `"problems_unknown":["b"]`},
	} {
		documents := map[string]string{pages.RingPath: `{"members":[{"name":"a"},{"name":"b"}]}`, pages.VersionsPath: `{}`, pages.SafePath: safety}
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, documents[r.URL.Path]) }))
		defer s.Close()
		ask := func(args ...string) result {
			return p2p("", append(args, "--server", s.URL, "--timeout", waitTimeout.String())...)
		}
		if r := ask("members"); r.code != 0 || strings.Count(r.out, "\n") != 3 || !strings.Contains(r.err, want[0]) {
			t.Errorf("exit %d, %s%s; want only the table, and %q", r.code, r.out, r.err, want[0])
		}
		if r := ask("members", "--json"); !strings.Contains(r.out, want[1]) {
			t.Errorf("--json: got %s, want %s", r.out, want[1])
		}
	}
}
