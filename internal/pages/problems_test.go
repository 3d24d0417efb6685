package pages_test

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// edited is a fake node whose Stats a function changes.
type edited struct {
	fake
	edit func(*node.Stats)
}

func (e edited) Stats() node.Stats {
	s := e.fake.Stats()
	e.edit(&s)
	return s
}

func TestProblemsOfAllMembersAreListedOnce(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	slices.SortFunc(nodes, func(a, b *node.Node) int { return strings.Compare(a.Self().Name, b.Self().Name) })
	var names []string
	for i, message := range []string{"down for 59s: refused", "down for 1m0.5s: refused", "down for 3s: wrong password"} {
		names = append(names, nodes[i].Self().Name)
		node.AddStats(nodes[i], func(s *node.Stats) {
			s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemDatabaseLag, Critical: true, Message: message, Remedy: "start it"})
			if i == 1 {
				s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemCertificate, Subject: "cert.pem"})
			}
		})
	}
	want := pages.ClusterProblems{Problems: []pages.ClusterProblem{
		{
			Problem: pages.Problem{Kind: node.ProblemDatabaseLag, Critical: true, Message: "down for 59s: refused", Remedy: "start it"},
			Members: names, OtherMessages: []pages.Reason{{Member: names[2], Text: "down for 3s: wrong password"}},
		},
		{Problem: pages.Problem{Kind: node.ProblemCertificate, Subject: "cert.pem"}, Members: names[1:2]},
	}}
	for _, path := range []string{pages.ClusterPath, pages.SafePath} {
		var got pages.ClusterProblems
		patiently(t, "all members answer", func() bool {
			got = pages.ClusterProblems{}
			read(t, shows[2], path, &got)
			return got.ProblemsUnknown == nil
		})
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", path, got, want)
		}
	}
}

func TestProblemsOfASilentMemberAreUnknown(t *testing.T) {
	var healthy pages.Stats
	read(t, show(t, pages.Config{}, edited{edit: func(s *node.Stats) { s.Problems = nil }}), pages.StatsPath, &healthy)
	got := pages.ProblemsOf(map[string]pages.OwnProblems{"healthy": healthy.OwnProblems, "silent": {}})
	if got.Problems == nil || len(got.Problems) > 0 || !slices.Equal(got.ProblemsUnknown, []string{"silent"}) {
		t.Errorf("got %+v, want an empty list, and only silent as unknown", got)
	}
}

func TestProblemsAreBoundedWithoutHidingAKind(t *testing.T) {
	var many []node.Problem
	var unbounded pages.OwnProblems
	long := strings.Repeat("é", 2000)
	for i := range 500 {
		many = append(many, node.Problem{Kind: node.ProblemOriginFailing, Subject: fmt.Sprint(i), Message: long, Remedy: long})
		unbounded.Problems = append(unbounded.Problems, pages.Problem{Kind: node.ProblemKind(fmt.Sprint(i)), Message: long})
	}
	many = append(many, node.Problem{Kind: node.ProblemReloadFailed})
	p := show(t, pages.Config{}, edited{edit: func(s *node.Stats) { s.Problems = many }})
	var own pages.Stats
	read(t, p, pages.StatsPath, &own)
	if len(own.Problems) != 11 || own.Problems[10].Kind != node.ProblemReloadFailed || own.OmittedProblems != 490 {
		t.Errorf("%d problems and %d omitted, want 10 origins and the reload", len(own.Problems), own.OmittedProblems)
	}
	if size := ask(p, http.MethodGet, pages.SafePath+"/own").Body.Len(); size > 30_000 {
		t.Errorf("a member sends %d bytes", size)
	}
	all := pages.ProblemsOf(map[string]pages.OwnProblems{"a": unbounded})
	if text := all.Problems[0].Message; len(all.Problems) != 100 || all.OmittedProblems != 400 || len(text) > 1000 || !utf8.ValidString(text) {
		t.Errorf("from another member: %d problems, %d omitted, %d bytes of text", len(all.Problems), all.OmittedProblems, len(text))
	}
}
