package simulation_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func namesOfCases(cases []smallCase) (names []string) {
	for _, c := range cases {
		names = append(names, c.String())
	}
	return names
}

func mustParseCase(t *testing.T, name string) smallCase {
	t.Helper()
	c, err := parseCase(name)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestTheEnumerationHasTheseCases(t *testing.T) {
	names := namesOfCases(enumerate(2))
	for prefix, want := range map[string]string{
		"2.":             "partition-a join-a leave-a crash-a pause-a restart-aa",
		"3.":             "partition-a join-a leave-a crash-a pause-a restart-aa",
		"2.partition-a.": "join-a heal leave-a crash-a pause-a restart-aa restart-ab",
		"2.crash-a.":     "join-a restart-aa pause-b restart-ba",
		"2.pause-a.":     "partition-a join-a heal-a crash-a restart-aa leave-b crash-b pause-b restart-ba",
		"3.partition-a.": "join-a partition-b join-b heal leave-a crash-a pause-a restart-aa restart-ab " +
			"leave-b crash-b pause-b restart-ba restart-bb",
	} {
		var next []string
		for _, name := range names {
			rest, ok := strings.CutPrefix(name, prefix)
			if ok && !strings.Contains(rest, ".") {
				next = append(next, rest)
			}
		}
		if got := strings.Join(next, " "); got != want {
			t.Errorf("after %q come\n%s, want\n%s", prefix, got, want)
		}
	}
	for steps, want := range []int{0, 12, 118, 1320} {
		if got := len(enumerate(steps)); got != want {
			t.Errorf("there are %d cases of up to %d steps, want %d", got, steps, want)
		}
	}
}

// enumerate does not continue a sequence that it has skipped. That must lose no shape.
func TestEachValidSequenceHasTheShapeOfOneCase(t *testing.T) {
	listed := make(map[string]int)
	for _, c := range enumerate(enumeratedSteps) {
		listed[c.shape()]++
	}
	var visit func(smallCase)
	visit = func(c smallCase) {
		for _, s := range c.layout().steps() {
			next := c.then(s)
			if count := listed[next.shape()]; count != 1 {
				t.Fatalf("%d cases have the shape of %v", count, next)
			}
			if len(next.steps) < enumeratedSteps {
				visit(next)
			}
		}
	}
	for _, size := range caseSizes {
		visit(smallCase{size: size})
	}
}

func TestOnlySymmetricCasesHaveOneShape(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"3.crash-a.pause-b", "3.crash-c.pause-a", true},
		{"2.partition-a.join-a", "2.partition-a.join-b", true},
		{"3.partition-a.crash-a", "3.partition-ab.crash-c", true},
		{"3.partition-a.join-a", "3.partition-a.join-b", false},
		{"2.partition-a.restart-aa", "2.partition-a.restart-ab", false},
		{"2.join-a.crash-a", "2.join-a.crash-c", false},
		{"2.restart-aa.crash-a", "2.restart-aa.crash-b", false},
		{"3.partition-a.heal.crash-a", "3.partition-a.heal.crash-b", false},
		{"2.leave-a", "2.crash-a", false},
		{"2.join-a", "3.join-a", false},
	} {
		if same := mustParseCase(t, c.a).shape() == mustParseCase(t, c.b).shape(); same != c.same {
			t.Errorf("%s and %s have one shape: %v, want %v", c.a, c.b, same, c.same)
		}
	}
}

func TestAnInvalidSequenceIsNoCase(t *testing.T) {
	for _, name := range []string{
		"", "2", "2.", "x.join-a", "0.join-a", "2.jump-a", "2.crash-c", "2.heal", "2.heal-a", "2.partition-ab",
		"2.crash-a.crash-a", "2.crash-a.crash-b", "2.crash-a.leave-b", "2.crash-a.pause-a", "2.crash-a.partition-a",
		"2.pause-a.leave-a", "2.pause-a.pause-a", "2.partition-a.partition-a", "2.partition-a.heal.heal",
		"2.skew-a", "2.skew-a.lack-b.join-a", "2.join-a.skew-a", "2.move-ab", "2.open-a", "2.lack-a.close-a",
		"2.pause-a.slow-a", "2.partition-a.delay-ab", "2.deploy-a.crash-a", "4.deploy-a.deploy-e",
	} {
		if c, err := parseCase(name); err == nil {
			t.Errorf("%q is the case %v", name, c)
		}
	}
}

func TestANameSufficesToRunACase(t *testing.T) {
	safe := regexp.MustCompile(`^[a-z0-9.-]+$`)
	for _, c := range slices.Concat(enumerate(enumeratedSteps), sampleCases(1, 200)) {
		parsed := mustParseCase(t, c.String())
		if parsed.size != c.size || !slices.Equal(parsed.steps, c.steps) || !safe.MatchString(c.String()) {
			t.Errorf("%#v has the name %q, which is %#v", c, c, parsed)
		}
	}
}

func TestADeployReplacesTheRunningMembersOfOneSide(t *testing.T) {
	l := mustParseCase(t, "4.reject-a.pause-c").layout()
	if got, want := fmt.Sprint(l.parts(step{"deploy", "b"})), "[join-b leave-b join-d leave-d]"; got != want {
		t.Errorf("a deploy is %s, want %s", got, want)
	}
	if successor := l.after(step{"replace", "a"})[4]; successor.side != l[0].side || !successor.rejects {
		t.Errorf("the successor of a is %+v, want it behind the same firewall", successor)
	}
}

func TestASmallSampleHasAllCheapKindsOfSteps(t *testing.T) {
	first := sampleCases(1, 200)
	for _, kind := range slices.Concat(slices.Collect(maps.Keys(changeWeights)), []string{"lack", "skew"}) {
		if !slices.ContainsFunc(first, func(c smallCase) bool { return c.has(kind) }) {
			t.Errorf("no case has the step %s", kind)
		}
	}
}

func TestASeedChoosesTheLongerCases(t *testing.T) {
	first := sampleCases(1, 100)
	for _, c := range first {
		if !c.varies() || len(c.steps) > sampledSteps {
			t.Errorf("%v is enumerated, or too long", c)
		}
	}
	if fmt.Sprint(first) != fmt.Sprint(sampleCases(1, 100)) || fmt.Sprint(first) == fmt.Sprint(sampleCases(2, 100)) {
		t.Error("the sample does not follow from the seed")
	}
}
