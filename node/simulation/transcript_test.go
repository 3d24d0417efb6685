package simulation_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// transcript tells a case step by step. TestEnumeration logs it, so -v and each finding show it.
type transcript []scene

// scene is a step of a case, and the state of the cluster when the next one began.
type scene struct {
	what         string
	began, ended time.Duration
	views        []string // a line for each member
}

// sentences describe the steps. %[1]s stands for all members that a step names, %[2]s for the
// first, and %[3]s for the last.
var sentences = map[string]string{
	"partition": "a partition cuts off %[1]s",
	"reject":    "a firewall cuts off %[1]s",
	"heal":      "the pause of %[1]s ends",
	"join":      "a new member starts on the side of %[1]s",
	"leave":     "%[1]s leaves gracefully",
	"crash":     "%[1]s is killed",
	"pause":     "%[1]s is paused",
	"restart":   "%[2]s restarts on the side of %[3]s",
	"move":      "%[2]s moves to the side of %[3]s",
	"cross":     "a new member starts on the side of %[2]s, and moves to that of %[3]s",
	"deploy":    "a rolling deploy replaces the members on the side of %[1]s",
	"replace":   "the members on the side of %[1]s are killed and replaced",
	"slow":      "%[1]s stops reading requests, and still gossips",
	"delay":     "messages from %[2]s to %[3]s are delayed",
	"late":      "a message from %[1]s to each other member is held back",
	"close":     "%[1]s closes the groups with an origin",
	"open":      "%[1]s creates the groups with an origin",
}

func (s step) sentence() string {
	if s.members == "" {
		return "all partitions end"
	}
	names := strings.Split(s.members, "")
	return fmt.Sprintf(sentences[s.kind], strings.Join(names, " and "), names[0], names[len(names)-1])
}

// endScene records what has happened since began.
func (r *caseRun) endScene(what string, began time.Duration) {
	s := scene{what: what, began: began, ended: r.now()}
	for i, m := range r.members {
		switch {
		case r.layout[i].status == hasEnded:
			s.views = append(s.views, letter(i)+" is down")
		case m.pausing.Load():
			s.views = append(s.views, letter(i)+" is paused")
		default:
			s.views = append(s.views, letter(i)+" sees "+namesSeenBy(m))
		}
	}
	r.transcript = append(r.transcript, s)
}

func namesSeenBy(m *member) string {
	var names []string
	for _, seen := range m.Members() {
		names = append(names, seen.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// format adds the writes of each scene. They must have returned.
func (t transcript) format(probes []*probe) string {
	var text strings.Builder
	for _, s := range t {
		var written, confirmed int
		for _, p := range probes {
			w := p.lastWrite()
			if w.by == nil || w.told < s.began || w.told >= s.ended {
				continue
			}
			written++
			if w.acked > 0 {
				confirmed++
			}
		}
		fmt.Fprintf(&text, "%7.1f s  %s\n", s.began.Seconds(), s.what)
		if written > 0 {
			fmt.Fprintf(&text, "%13s%d of %d writes succeed\n", "", confirmed, written)
		}
		fmt.Fprintf(&text, "%13s%s\n", "", strings.Join(s.views, "; "))
	}
	return text.String()
}

func TestATranscriptTellsEachStep(t *testing.T) {
	c := mustParseCase(t, "2.partition-a.join-b")
	var got string
	runPart(t, c.seed(), func(s *simulation) {
		defer s.stopAll()
		got = c.playAndCheck(s)
	})
	for _, want := range []string{
		"a partition cuts off a\n",
		" writes succeed\n",
		"a sees a; b sees b\n",
		"a new member starts on the side of b\n",
		"a sees a; b sees b c; c sees b c\n",
		"a sees a b c; b sees a b c; c sees a b c\n",
	} {
		_, rest, found := strings.Cut(got, want)
		if !found {
			t.Fatalf("%q is missing in the rest of the transcript:\n%s", want, got)
		}
		got = rest
	}
}

func TestEachStepHasASentence(t *testing.T) {
	for _, s := range mustParseCase(t, "3.partition-a.pause-b.close-c").validSteps() {
		if got := s.sentence(); got == "" || strings.Contains(got, "%!") {
			t.Errorf("%v: got %q", s, got)
		}
	}
}
