package pages

import (
	"cmp"
	"maps"
	"regexp"
	"slices"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// A list has up to maxProblems problems, and up to maxOfKind of one kind and severity. So
	// thousands of groups with a failing origin do not hide an expiring certificate.
	maxProblems = 100
	maxOfKind   = 10

	// maxProblemBytes limits each text of a problem.
	maxProblemBytes = 1000

	// maxOtherMessages limits ClusterProblem.OtherMessages.
	maxOtherMessages = 2
)

// Problem has the fields of node.Problem.
type Problem struct {
	Kind     node.ProblemKind `json:"kind"`
	Critical bool             `json:"critical"`
	Subject  string           `json:"subject,omitempty"`
	Message  string           `json:"message"`
	Remedy   string           `json:"remedy"`
}

// OwnProblems are the current problems of one member.
type OwnProblems struct {
	// Problems is empty on a healthy member, and nil for one that did not answer.
	Problems []Problem `json:"problems,omitzero"`

	// OmittedProblems is how many more there are.
	OmittedProblems int `json:"omitted_problems,omitempty"`
}

// ClusterProblems are the current problems of all members.
type ClusterProblems struct {
	// Problems has the critical ones first.
	Problems []ClusterProblem `json:"problems,omitzero"`

	// OmittedProblems is how many more there are, counted on each member.
	OmittedProblems int `json:"omitted_problems,omitempty"`

	// ProblemsUnknown names the members that did not answer.
	ProblemsUnknown []string `json:"problems_unknown,omitempty"`
}

// ClusterProblem is a problem that one or more members have. Its Message is that of the first one.
type ClusterProblem struct {
	Problem
	Members []string `json:"members"` // sorted

	// OtherMessages has a few messages of other members that differ in more than their numbers.
	OtherMessages []Reason `json:"other_messages,omitempty"`
}

func ownProblems(stats node.Stats) OwnProblems {
	own, room := OwnProblems{Problems: []Problem{}}, problemRoom{}
	for _, problem := range stats.Problems {
		one := Problem(problem).shortened()
		if room.take(one) {
			own.Problems = append(own.Problems, one)
		} else {
			own.OmittedProblems++
		}
	}
	return own
}

// problemRoom applies maxProblems and maxOfKind to a list. The zero value is an empty list.
type problemRoom struct {
	taken  int
	byKind map[Problem]int // only Kind and Critical are set
}

// take reports whether the list has room for p, and counts it if so.
func (r *problemRoom) take(p Problem) bool {
	kind := Problem{Kind: p.Kind, Critical: p.Critical}
	if r.taken == maxProblems || r.byKind[kind] == maxOfKind {
		return false
	}
	if r.byKind == nil {
		r.byKind = map[Problem]int{}
	}
	r.taken++
	r.byKind[kind]++
	return true
}

func (p Problem) shortened() Problem {
	p.Kind, p.Subject = node.ProblemKind(shorten(string(p.Kind))), shorten(p.Subject)
	p.Message, p.Remedy = shorten(p.Message), shorten(p.Remedy)
	return p
}

func shorten(text string) string {
	const ellipsis = "…"
	if len(text) <= maxProblemBytes {
		return text
	}
	return clip.Text(text, maxProblemBytes-len(ellipsis)) + ellipsis
}

// problemsOf merges the problems of members. It applies the limits again, because it cannot rely on
// other members to do so.
func problemsOf(byMember map[string]OwnProblems) ClusterProblems {
	doc := ClusterProblems{Problems: []ClusterProblem{}}
	merged := map[Problem]*ClusterProblem{} // by all fields but Message
	for _, member := range slices.Sorted(maps.Keys(byMember)) {
		own := byMember[member]
		if own.Problems == nil {
			doc.ProblemsUnknown = append(doc.ProblemsUnknown, member)
		}
		doc.OmittedProblems += max(0, own.OmittedProblems)
		for _, p := range own.Problems {
			p = p.shortened()
			id := p
			id.Message = ""
			if merged[id] == nil {
				merged[id] = &ClusterProblem{Problem: p}
			}
			merged[id].add(member, p.Message)
		}
	}
	var room problemRoom
	for _, p := range slices.SortedFunc(maps.Values(merged), compareProblems) {
		if room.take(p.Problem) {
			doc.Problems = append(doc.Problems, *p)
		} else {
			doc.OmittedProblems += len(p.Members)
		}
	}
	return doc
}

// add must be called in the order of the members' names.
func (p *ClusterProblem) add(member, message string) {
	if len(p.Members) == 0 || p.Members[len(p.Members)-1] != member {
		p.Members = append(p.Members, member)
	}
	if message == p.Message || len(p.OtherMessages) == maxOtherMessages {
		return
	}
	wording := withoutNumbers(message)
	isAlike := func(other Reason) bool { return withoutNumbers(other.Text) == wording }
	if wording != withoutNumbers(p.Message) && !slices.ContainsFunc(p.OtherMessages, isAlike) {
		p.OtherMessages = append(p.OtherMessages, Reason{Member: member, Text: message})
	}
}

// numbers matches the counts, durations and ports in which the messages of members differ.
var numbers = regexp.MustCompile(`\d[\d.,hms]*`)

func withoutNumbers(message string) string { return numbers.ReplaceAllString(message, "0") }

// compareProblems puts critical problems first, and within a kind those that most members have.
func compareProblems(a, b *ClusterProblem) int {
	rank := func(p *ClusterProblem) int {
		if p.Critical {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Kind, b.Kind), cmp.Compare(len(b.Members), len(a.Members)),
		cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Remedy, b.Remedy))
}

func problemsOfMembers(members []MemberStats) ClusterProblems {
	byMember := make(map[string]OwnProblems, len(members))
	for _, m := range members {
		var own OwnProblems
		if m.Stats != nil {
			own = m.Stats.OwnProblems
		}
		byMember[m.Name] = own
	}
	return problemsOf(byMember)
}
