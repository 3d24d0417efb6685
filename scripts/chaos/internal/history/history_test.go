package history_test

import (
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

type call = history.Call

// during returns a call that lasts from one second to another. By default it succeeds, on key k.
func during(from, to time.Duration, c call) call {
	c.Began, c.Ended = from*time.Second, to*time.Second
	if c.Key == "" {
		c.Key = "k"
	}
	if c.Outcome == "" {
		c.Outcome = history.OK
	}
	return c
}

func TestOnlyHistoriesThatKeepThePromisesAreValid(t *testing.T) {
	set2, lostIncr := call{Op: history.Set, Value: "2"}, call{Op: history.Increment, Delta: 1, Outcome: history.Unknown}
	got := func(value string) call { return call{Op: history.Get, Got: value} }
	gat := func(value string) call { return call{Op: history.GetAndTouch, Got: value} }
	miss, incr := call{Op: history.Get, Outcome: history.NotFound}, call{Op: history.Increment, Delta: 1, Got: "2"}
	for name, test := range map[string]struct {
		valid bool
		calls []call // after the key was set to 1
	}{
		"old value after a write": {false, []call{during(2, 3, set2), during(4, 5, got("1"))}},
		"old, then new during a write": {true, []call{
			during(2, 9, set2), during(3, 4, got("1")), during(5, 6, got("2")),
		}},
		"new and old at the same time": {true, []call{
			during(2, 9, set2), during(3, 5, got("2")), during(4, 6, got("1")),
		}},
		"new, then old by gat": {false, []call{
			during(2, 9, set2), during(3, 4, gat("2")), during(5, 6, gat("1")),
		}},
		"old within a long old Get": {false, []call{
			during(2, 9, got("1")), during(3, 4, set2), during(5, 6, got("1")),
		}},
		"miss during a write":           {false, []call{during(2, 9, set2), during(3, 4, miss)}},
		"replaced value during a write": {false, []call{during(2, 3, set2), during(4, 9, call{Op: history.Touch}), during(5, 6, got("1"))}},
		"two increments, one number":    {false, []call{during(2, 5, incr), during(3, 4, incr)}},
		"unknown, never":                {true, []call{during(2, 3, lostIncr), during(4, 5, gat("1"))}},
		"unknown, once and late":        {true, []call{during(2, 3, lostIncr), during(4, 5, gat("1")), during(6, 7, gat("2"))}},
		"unknown, twice":                {false, []call{during(2, 3, lostIncr), during(4, 5, gat("3"))}},
		"failed Get":                    {true, []call{during(2, 3, call{Op: history.Get, Outcome: history.Unknown})}},
		"survives its prefix":           {false, []call{during(2, 3, call{Op: history.RemovePrefix}), during(4, 5, got("1"))}},
		"survives another prefix":       {true, []call{during(2, 3, call{Op: history.RemovePrefix, Key: "x"}), during(4, 5, got("1"))}},
		"late removal of a prefix":      {true, []call{during(-3, -2, call{Op: history.RemovePrefix, Outcome: history.Unknown}), during(4, 5, miss)}},
		"removed twice":                 {false, []call{during(2, 9, call{Op: history.Remove}), during(3, 4, call{Op: history.Add, Value: "2"}), during(10, 11, miss)}},
		"conflict after a touch":        {false, []call{during(2, 3, call{Op: history.Touch}), during(4, 5, call{Op: history.CompareAndSwap, Seen: "1", Outcome: history.Conflict})}},
		"swap after a write":            {false, []call{during(2, 3, set2), during(4, 5, call{Op: history.CompareAndSwap, Seen: "1", Value: "3"})}},
	} {
		t.Run(name, func(t *testing.T) {
			wantValid(t, test.calls, history.AllCalls, test.valid)
			wantValid(t, test.calls, history.ExceptOverlappingGets, test.valid)
		})
	}
}

func TestStaleAfterFreshReadNeedsOverlapException(t *testing.T) {
	set2, old := call{Op: history.Set, Value: "2"}, during(5, 6, call{Op: history.Get, Got: "1"})
	lostSet2 := call{Op: history.Set, Value: "2", Outcome: history.Unknown}
	got2 := during(3, 4, call{Op: history.Get, Got: "2"})
	miss := during(3, 4, call{Op: history.Get, Outcome: history.NotFound})
	for name, calls := range map[string][]call{
		"during a Set":          {during(2, 9, set2), got2, old},
		"after an unknown Set":  {during(2, 3, lostSet2), got2, old},
		"during a removal":      {during(2, 9, call{Op: history.Remove}), miss, old},
		"during a RemovePrefix": {during(2, 9, call{Op: history.RemovePrefix}), miss, old},
	} {
		t.Run(name, func(t *testing.T) {
			wantValid(t, calls, history.AllCalls, false)
			wantValid(t, calls, history.ExceptOverlappingGets, true)
		})
	}
}

func TestManyGetsDuringOneWriteAreCheckedInTime(t *testing.T) {
	calls := []call{during(2, 200, call{Op: history.Set, Value: "2"})}
	for at := time.Duration(3); at < 200; at += 2 {
		calls = append(calls, during(at, at+1, call{Op: history.Get, Got: "1"}))
	}
	wantValid(t, calls, history.ExceptOverlappingGets, true)
	calls = append(calls, during(201, 202, call{Op: history.Get, Got: "1"}))
	wantValid(t, calls, history.ExceptOverlappingGets, false)
}

// wantValid checks calls that were made after the key was set to 1.
func wantValid(t *testing.T, calls []call, rule history.Rule, want bool) {
	t.Helper()
	first := during(0, 1, call{Op: history.Set, Value: "1"})
	verdict, err := history.Check(append(calls, first), rule, time.Minute)
	if err != nil || verdict.Keys != 1 || (len(verdict.Violations) == 0) != want {
		t.Errorf("rule %d: %+v, %v; want valid=%v", rule, verdict, err, want)
	}
}

func TestViolationShowsValueAndContradictingCall(t *testing.T) {
	verdict, _ := history.Check([]call{
		during(0, 1, call{Op: history.Set, Command: "set", Node: "a", Value: "1"}),
		during(2, 3, call{Op: history.Get, Command: "GET", Node: "b", Outcome: history.NotFound}),
	}, history.AllCalls, time.Minute)
	want := `key k: only 1 of 2 calls are linearizable; the last changes are
		0.0000-1.0000s a: set k 1: ok
	the key is then 1, which contradicts
		2.0000-3.0000s b: GET k: not found`
	if got := strings.Join(verdict.Violations, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestACheckThatRunsOutOfTimeIsAnError(t *testing.T) {
	calls := []call{during(2, 3, call{Op: history.Get, Got: "never written"})}
	for i := range 40 { // each of their orders gives another value
		calls = append(calls, during(0, 1, call{Op: history.Append, Value: string(rune('A' + i))}))
	}
	calls = append(calls, during(-2, -1, call{Op: history.Set, Value: "1"}))
	for _, limit := range []time.Duration{0, 10 * time.Millisecond} {
		if verdict, err := history.Check(calls, history.AllCalls, limit); err == nil {
			t.Errorf("limit %v: %+v, want an error", limit, verdict)
		}
	}
}
