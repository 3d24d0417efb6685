//go:build linux

package scenario_test

import (
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
)

func TestAPlanDependsOnlyOnTheSeed(t *testing.T) {
	first, second := scenario.Plan(7, time.Hour), scenario.Plan(7, time.Hour)
	if first != second {
		t.Error("two plans with one seed differ")
	}
	if scenario.Plan(7, time.Minute) == scenario.Plan(8, time.Minute) {
		t.Error("two seeds have the same plan")
	}
	if short := scenario.Plan(7, time.Minute); !strings.HasPrefix(first, strings.TrimSuffix(short, "]")) {
		t.Error("a longer plan does not begin with the shorter one")
	}
}

func TestEveryKindOfFaultIsPlanned(t *testing.T) {
	plan := scenario.Plan(1, time.Hour)
	for _, kind := range []string{"kill -9", "SIGSTOP", "SIGTERM", "join", "one-way cut", "slow", "failing"} {
		if !strings.Contains(plan, kind) {
			t.Errorf("no %s in an hour", kind)
		}
	}
}

func TestStarvedNodePausesRepeatedly(t *testing.T) {
	for seed := range uint64(100) {
		stops, last := scenario.Stops(seed), time.Duration(0)
		if len(stops) < 2 {
			t.Errorf("seed %d: only the stops %v", seed, stops)
		}
		for _, stop := range stops {
			from, to := stop[0], stop[1]
			if from <= last || to <= from || to-from > 2*time.Second || to > 10*time.Second {
				t.Errorf("seed %d: a stop from %v to %v follows one until %v", seed, from, to, last)
			}
			last = to
		}
	}
}

func result() scenario.Result {
	return scenario.Result{Scenario: "kill9", Checks: []scenario.Check{
		{Name: "errors", Got: 0, Limit: 0, OK: true},
		{Name: "p99", Got: 0.25, Limit: 0.1, Unit: "s"},
	}}
}

func TestAScenarioFailsIfAFigureIsBeyondItsLimit(t *testing.T) {
	r := result()
	if r.Passed(false) || !strings.HasPrefix(r.Line(false), "FAIL") || !strings.Contains(r.Line(false), "p99 250ms > 100ms") {
		t.Error(r.Line(false))
	}
	if !r.Exceeds("p9") || r.Exceeds("errors") {
		t.Error("the wrong figure is beyond its limit")
	}
}

func TestWithCountsOnlyDurationsAreIgnored(t *testing.T) {
	r := result()
	if !r.Passed(true) || !strings.HasPrefix(r.Line(true), "ok") || !strings.Contains(r.Line(true), "(not judged)") {
		t.Error(r.Line(true))
	}
	r.Checks[0].OK = false
	if r.Passed(true) {
		t.Error("it passed with a count beyond its limit")
	}
	r = result()
	r.Failure = "nothing starts"
	if r.Passed(true) {
		t.Error("it passed, but could not be carried out")
	}
}

func TestASlowMachineExcusesNeitherWrongValuesNorPanics(t *testing.T) {
	failed := func(name string, late time.Duration) scenario.Result {
		return scenario.Result{Late: late, Checks: []scenario.Check{{Name: name, Got: 1}}}
	}
	for name, want := range map[string]bool{"errors": true, "loads per key of 7": true, "wrong values": false, "panics": false,
		"non-linearizable keys": false, "locks with two holders": false, "locks still held after release": false,
		"sessions lost": false, "locks lost": false, "invalidated values served": false} {
		if got := failed(name, time.Second).Starved(); got != want {
			t.Errorf("%s beyond their limit: excused %v, want %v", name, got, want)
		}
		if failed(name, 10*time.Millisecond).Starved() {
			t.Errorf("%s beyond their limit are excused, but timers were on time", name)
		}
	}
	r := failed("errors", time.Second)
	if r.Failure = "nothing starts"; r.Starved() {
		t.Error("a scenario that could not be carried out was excused")
	}
}

func TestFalseDeathExcusesOnlyCrashLosses(t *testing.T) {
	for name, want := range map[string]bool{
		"sessions lost": true, "non-linearizable keys": true, "wrong values": false, "panics": false,
	} {
		r := scenario.Result{Late: time.Second, FalseDeaths: 1, Checks: []scenario.Check{{Name: name, Got: 1}}}
		if got := r.Starved(); got != want {
			t.Errorf("%s beyond their limit: excused %v, want %v", name, got, want)
		}
		r.Late = 10 * time.Millisecond
		if r.Starved() {
			t.Errorf("%s beyond their limit are excused, but timers were on time", name)
		}
	}
}

func TestSettingsThatMakeNoSenseAreErrors(t *testing.T) {
	good := scenario.Settings{Binary: "/proc/self/exe", Keys: 1, Rate: 1}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	for what, change := range map[string]func(*scenario.Settings){
		"got 2":             func(s *scenario.Settings) { s.Nodes = 2 },
		"got 201":           func(s *scenario.Settings) { s.Nodes = 201 },
		"200, got -1":       func(s *scenario.Settings) { s.Nodes = -1 },
		"got 0 and 1":       func(s *scenario.Settings) { s.Keys = 0 },
		"got 1 and 0":       func(s *scenario.Settings) { s.Rate = 0 },
		"got -1 and 0":      func(s *scenario.Settings) { s.Rounds = -1 },
		"got 0 and -1":      func(s *scenario.Settings) { s.MaxLoads = -1 },
		"-1s":               func(s *scenario.Settings) { s.Duration = -time.Second },
		"-2s":               func(s *scenario.Settings) { s.Steady = -2 * time.Second },
		"/nowhere":          func(s *scenario.Settings) { s.Binary = "/nowhere" },
		"/proc/self/limits": func(s *scenario.Settings) { s.Binary = "/proc/self/limits" }, // not a program
	} {
		bad := good
		change(&bad)
		if err := bad.Validate(); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestEveryScenarioHasAUniqueNameAndADescription(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range scenario.All() {
		if seen[s.Name] || s.Name == "" || s.About == "" {
			t.Errorf("%q: %q", s.Name, s.About)
		}
		seen[s.Name] = true
		if found, err := scenario.Find(s.Name); err != nil || len(found) != 1 || found[0].Name != s.Name {
			t.Errorf("%s is not found: %v", s.Name, err)
		}
	}
	if _, err := scenario.Find("nothing"); err == nil {
		t.Error("an unknown scenario was found")
	}
}
