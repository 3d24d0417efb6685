package simulation_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file lists the cases of the enumeration. It runs no cluster.
//
// The name of a case is the size of its cluster, and its steps. Members are the letters from a on,
// and one that joins gets the next letter:
//
//	partition-ab  a and b are cut off from the others on their side
//	heal          all partitions end
//	heal-a        the pause of a ends
//	join-a        a new member starts on the side of a
//	leave-a       a leaves in order
//	crash-a       a is killed
//	pause-a       a stands still until a heal, or until the faults end
//	restart-ab    a is killed if it runs, and starts again on the side of b
//
// For example, 2.partition-a.join-b has a member join b while a is cut off. Only sampled cases have
// these further steps:
//
//	reject-ab     like partition-ab, but a firewall refuses new connections
//	move-ab       a moves to the side of b
//	cross-ab      a new member starts on the side of a, and moves to that of b
//	deploy-a      each running member on the side of a leaves after a successor has joined
//	replace-a     the same, but each is killed
//	slow-a        a reads no HTTP, and still gossips
//	delay-ab      what a sends to b takes up to 6 s
//	late-a        a message of a to each other member is held back for one or two minutes
//	close-a       a closes the groups with an origin
//	open-a        a creates them
//
// The steps slow, delay and late last until the next step has been taken. Two settings may precede
// the steps, in this order:
//
//	lack-a        a starts without the groups with an origin
//	skew-a        the clock of a is ahead
//
// A hash of the name decides all else, such as the times.

// enumeratedSteps is the length up to which all sequences of basic steps are cases.
const enumeratedSteps = 3

// caseSizes are the numbers of members with which a case begins.
var caseSizes = []int{2, 3}

// step is an event of a case.
type step struct {
	kind    string
	members string // a letter for each
}

func (s step) String() string {
	if s.members == "" {
		return s.kind
	}
	return s.kind + "-" + s.members
}

func (s step) is(kinds ...string) bool { return slices.Contains(kinds, s.kind) }

// isBasic reports whether the step is of a kind that is enumerated.
func (s step) isBasic() bool { return basicWeights[s.kind] > 0 }

// isSetting reports whether the step applies from the start of its case.
func (s step) isSetting() bool { return s.is("lack", "skew") }

// member returns the index of the step's i-th member.
func (s step) member(i int) int { return int(s.members[i] - 'a') }

func letter(member int) string { return string(rune('a' + member)) }

// smallCase is a cluster of some size, and what happens to it.
type smallCase struct {
	size  int
	steps []step

	memoProbes int // how many probes are tags of package memo; no part of the name
}

func (c smallCase) String() string {
	parts := []string{strconv.Itoa(c.size)}
	for _, s := range c.steps {
		parts = append(parts, s.String())
	}
	return strings.Join(parts, ".")
}

// then returns the case with one more step.
func (c smallCase) then(s step) smallCase {
	return smallCase{size: c.size, steps: append(slices.Clip(c.steps), s)}
}

// has reports whether the case has a step of any of some kinds.
func (c smallCase) has(kinds ...string) bool {
	return slices.ContainsFunc(c.steps, func(s step) bool { return s.is(kinds...) })
}

func (c smallCase) isBasic() bool { return holdsForAll(c.steps, step.isBasic) }

// varies reports whether the case draws its times, clocks and kinds of pauses. All enumerated cases
// have the same ones, so that none misses a fault by chance.
func (c smallCase) varies() bool { return len(c.steps) > enumeratedSteps || !c.isBasic() }

// validSteps returns all steps that may follow the case.
func (c smallCase) validSteps() []step {
	l := c.layout()
	steps := slices.Concat(l.steps(), l.furtherSteps())
	for i := range c.size {
		if len(c.steps) == 0 && c.size > 1 {
			steps = append(steps, step{"lack", letter(i)})
		}
		if holdsForAll(c.steps, func(s step) bool { return s.is("lack") }) {
			steps = append(steps, step{"skew", letter(i)})
		}
	}
	return steps
}

// parseCase returns the case of a name. Any valid sequence is a case, even if it is not listed.
func parseCase(name string) (smallCase, error) {
	parts := strings.Split(name, ".")
	size, err := strconv.Atoi(parts[0])
	if err != nil || size < 1 || size > mostMembers {
		return smallCase{}, fmt.Errorf("case %q: want a number of members from 1 to %d at the start", name, mostMembers)
	}
	c := smallCase{size: size}
	for _, part := range parts[1:] {
		valid := c.validSteps()
		i := slices.IndexFunc(valid, func(s step) bool { return s.String() == part })
		if i < 0 {
			return smallCase{}, fmt.Errorf("case %q: %q cannot follow %v: want one of %v", name, part, c, valid)
		}
		c = c.then(valid[i])
	}
	if holdsForAll(c.steps, step.isSetting) {
		return smallCase{}, errors.New("case " + strconv.Quote(name) + ": want at least one step")
	}
	return c, nil
}

// layout is the state of each member between two steps.
type layout []place

// place is the state of a member.
type place struct {
	status   status
	side     int // members on different sides cannot reach each other
	restarts int
	rejects  bool // connections between it and other sides are refused
	lacks    bool // it does not have the groups with an origin
}

type status int

const (
	runs status = iota
	isPaused
	hasEnded
)

// noSide is the side of a member that had ended before its side was split. Its address refuses the
// connections of all others.
const noSide = -1

// layout returns the layout after the last step.
func (c smallCase) layout() layout {
	l := make(layout, c.size)
	for _, s := range c.steps {
		l = l.after(s)
	}
	return l
}

// after returns the layout after a valid step.
func (l layout) after(s step) layout {
	l = slices.Clone(l)
	switch s.kind {
	case "partition", "reject":
		l.split(s)
	case "heal":
		l.heal(s)
	case "join":
		l = append(l, l[s.member(0)].beside())
	case "leave", "crash":
		l[s.member(0)].status = hasEnded
	case "pause":
		l[s.member(0)].status = isPaused
	case "restart":
		restarts := l[s.member(0)].restarts + 1
		l[s.member(0)] = l[s.member(1)].beside()
		l[s.member(0)].restarts = restarts
	case "move":
		to := l[s.member(1)]
		l[s.member(0)].side, l[s.member(0)].rejects = to.side, to.rejects
	case "lack", "close", "open":
		l[s.member(0)].lacks = s.kind != "open"
	case "cross", "deploy", "replace":
		for _, part := range l.parts(s) {
			l = l.after(part)
		}
	}
	return l
}

// beside returns the place of a member that starts on the same side.
func (p place) beside() place { return place{side: p.side, rejects: p.rejects} }

// parts returns the steps of which a step consists, or else the step itself.
func (l layout) parts(s step) (parts []step) {
	if s.kind == "cross" {
		return []step{{"join", s.members[:1]}, {"move", letter(len(l)) + s.members[1:]}}
	}
	end, ok := map[string]string{"deploy": "leave", "replace": "crash"}[s.kind]
	if !ok {
		return []step{s}
	}
	for i, p := range l {
		if p.status == runs && p.side == l[s.member(0)].side {
			parts = append(parts, step{"join", letter(i)}, step{end, letter(i)})
		}
	}
	return parts
}

func (l layout) split(s step) {
	old := l[s.member(0)].side
	unused := 1 + slices.MaxFunc(l, func(a, b place) int { return cmp.Compare(a.side, b.side) }).side
	for i := range l {
		if l[i].side == old && l[i].status == hasEnded {
			l[i].side = noSide
		}
	}
	for i := range s.members {
		l[s.member(i)].side = unused
		l[s.member(i)].rejects = s.kind == "reject"
	}
}

func (l layout) heal(s step) {
	if s.members != "" {
		l[s.member(0)].status = runs
		return
	}
	for i := range l {
		l[i].side, l[i].rejects = 0, false
	}
}

// sides returns the first member of each side.
func (l layout) sides() (first []int) {
	for i, p := range l {
		if p.side != noSide && !slices.ContainsFunc(l[:i], func(earlier place) bool { return earlier.side == p.side }) {
			first = append(first, i)
		}
	}
	return first
}

// live returns the members that run or are paused.
func (l layout) live() (members []int) {
	for i, p := range l {
		if p.status != hasEnded {
			members = append(members, i)
		}
	}
	return members
}

// steps returns the basic steps that are valid. The last member neither leaves nor crashes.
func (l layout) steps() (steps []step) {
	sides, live := l.sides(), l.live()
	for _, first := range sides {
		steps = append(steps, l.partitions(l[first].side)...)
		if len(l) < mostMembers {
			steps = append(steps, step{"join", letter(first)})
		}
	}
	if len(sides) > 1 {
		steps = append(steps, step{kind: "heal"})
	}
	for i, p := range l {
		if p.status == isPaused {
			steps = append(steps, step{"heal", letter(i)})
		}
		if p.status == runs && len(live) > 1 {
			steps = append(steps, step{"leave", letter(i)})
		}
		if p.status != hasEnded && len(live) > 1 {
			steps = append(steps, step{"crash", letter(i)})
		}
		if p.status == runs {
			steps = append(steps, step{"pause", letter(i)})
		}
		for _, first := range sides {
			steps = append(steps, step{"restart", letter(i) + letter(first)})
		}
	}
	return steps
}

// furtherSteps returns the valid steps that are not basic.
func (l layout) furtherSteps() (steps []step) {
	sides := l.sides()
	for _, first := range sides {
		for _, s := range l.partitions(l[first].side) {
			steps = append(steps, step{"reject", s.members})
		}
		if joins := len(l.parts(step{"deploy", letter(first)})) / 2; joins > 0 && len(l)+joins <= mostMembers {
			steps = append(steps, step{"deploy", letter(first)}, step{"replace", letter(first)})
		}
		for _, other := range sides {
			if other != first && len(l) < mostMembers {
				steps = append(steps, step{"cross", letter(first) + letter(other)})
			}
		}
	}
	for _, i := range l.live() {
		for _, first := range sides {
			if l[first].side != l[i].side {
				steps = append(steps, step{"move", letter(i) + letter(first)})
			}
		}
		if l[i].status != runs {
			continue
		}
		steps = append(steps, step{"slow", letter(i)}, step{"late", letter(i)})
		if l[i].lacks {
			steps = append(steps, step{"open", letter(i)})
		} else {
			steps = append(steps, step{"close", letter(i)})
		}
		for _, j := range l.live() {
			if j != i && l[j].side == l[i].side {
				steps = append(steps, step{"delay", letter(i) + letter(j)})
			}
		}
	}
	return steps
}

// partitions returns each way to split a side in two. A step names the first member's part.
func (l layout) partitions(side int) (steps []step) {
	members := slices.DeleteFunc(l.live(), func(i int) bool { return l[i].side != side })
	for set := 1; set < 1<<len(members)-1; set += 2 {
		s := step{kind: "partition"}
		for bit, i := range members {
			if set&(1<<bit) != 0 {
				s.members += letter(i)
			}
		}
		steps = append(steps, s)
	}
	return steps
}

// shape is equal for cases that differ only in the letters of their first members.
func (c smallCase) shape() string {
	var shapes []string
	for _, order := range permutations(c.size) {
		shape, l := "", make(layout, c.size)
		for _, s := range c.steps {
			l = l.after(s)
			shape += s.kind + l.describe(order)
		}
		shapes = append(shapes, shape)
	}
	return slices.Min(shapes)
}

// describe describes a layout with its first members in some order. Sides have no identity, so they
// are numbered as they occur.
func (l layout) describe(order []int) string {
	reordered := slices.Clone(l)
	for to, from := range order {
		reordered[to] = l[from]
	}
	seen := []int{noSide}
	for i, p := range reordered {
		if !slices.Contains(seen, p.side) {
			seen = append(seen, p.side)
		}
		reordered[i].side = slices.Index(seen, p.side)
	}
	return fmt.Sprint(reordered)
}

// permutations returns all orders of the numbers below n.
func permutations(n int) (all [][]int) {
	if n == 0 {
		return [][]int{nil}
	}
	for _, shorter := range permutations(n - 1) {
		for i := range n {
			all = append(all, slices.Insert(slices.Clone(shorter), i, n-1))
		}
	}
	return all
}

// enumerate returns one case of each shape that has up to so many steps, the shortest first.
func enumerate(steps int) (cases []smallCase) {
	var shorter []smallCase
	for _, size := range caseSizes {
		shorter = append(shorter, smallCase{size: size})
	}
	seen := make(map[string]bool)
	for range steps {
		var longer []smallCase
		for _, c := range shorter {
			for _, s := range c.layout().steps() {
				next := c.then(s)
				shape := next.shape()
				if !seen[shape] {
					seen[shape] = true
					longer = append(longer, next)
				}
			}
		}
		cases, shorter = append(cases, longer...), longer
	}
	return cases
}
