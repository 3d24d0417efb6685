//go:build linux

package scenario

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

// Check is a figure and its limit.
type Check struct {
	Name  string  `json:"name"`
	Got   float64 `json:"got"`
	Limit float64 `json:"limit"` // the largest allowed value
	Unit  string  `json:"unit"`  // s for seconds; empty for numbers
	OK    bool    `json:"ok"`

	isCondition bool // Name describes a failure, and Got only says whether it has occurred
}

const seconds = "s"

// Timed reports whether the figure depends on the speed of the machine.
func (c Check) Timed() bool { return c.Unit == seconds }

func (c Check) fails(countsOnly bool) bool { return !c.OK && (!countsOnly || !c.Timed()) }

func (c Check) String() string {
	sign := "≤"
	if !c.OK {
		sign = ">"
	}
	return fmt.Sprintf("%s %s %s %s", c.Name, c.format(c.Got), sign, c.format(c.Limit))
}

func (c Check) format(v float64) string {
	if c.Timed() {
		return Brief(time.Duration(v * float64(time.Second)))
	}
	return fmt.Sprintf("%.4g", v)
}

// Brief formats a duration with about three digits.
func Brief(d time.Duration) string {
	unit := 10 * time.Microsecond
	for d/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit).String()
}

// Note is a figure without a limit.
type Note struct {
	Name string  `json:"name"`
	Got  float64 `json:"got"`
}

// Result is the result of a scenario.
type Result struct {
	Scenario string           `json:"scenario"`
	About    string           `json:"about"`
	Seed     uint64           `json:"seed"`
	Nodes    int              `json:"nodes"`
	Steady   timeline.Summary `json:"steady"` // before the fault
	Faulty   timeline.Summary `json:"faulty"` // from the fault on
	Loads    int              `json:"loads"`  // from the fault on, of keys that are only read
	Agree    time.Duration    `json:"agree"`  // the longest time until all nodes had the same ring
	Checks   []Check          `json:"checks"`
	Notes    []Note           `json:"notes,omitempty"`
	Failure  string           `json:"failure"` // why it could not be carried out; else empty
	Late     time.Duration    `json:"late"`    // the longest delay of a timer in this process
	Logs     string           `json:"logs"`    // directory
	Took     time.Duration    `json:"took"`

	// FalseDeaths is how often a node has taken a live one for dead. Only a scenario that has one
	// replica and many nodes counts that.
	FalseDeaths int `json:"false_deaths,omitempty"`
}

// Passed reports whether all figures are within their limits. With countsOnly, it ignores those
// that depend on the speed of the machine.
func (r Result) Passed(countsOnly bool) bool {
	failed := func(c Check) bool { return c.fails(countsOnly) }
	return r.Failure == "" && !slices.ContainsFunc(r.Checks, failed)
}

// Names of the checks that do not depend on the machine.
const (
	wrongValues   = "wrong values"
	removedServed = "invalidated values served"
	crashLines    = "panics"
	unorderedKeys = "non-linearizable keys"
	twoHolders    = "locks with two holders"
	stuckLocks    = "locks still held after release"
	lostSessions  = "sessions lost"
	lostLocks     = "locks lost"
)

var alwaysBugs = []string{
	wrongValues, removedServed, crashLines, unorderedKeys, twoHolders, stuckLocks, lostSessions, lostLocks,
}

// lostInCrashes are the checks that a group with one replica need not pass if a member dies.
var lostInCrashes = []string{unorderedKeys, lostSessions}

// starvedAfter is the delay of timers from which on a machine is too slow for most checks. Nodes
// may then take each other for dead, so keys are loaded twice and Gets time out.
const starvedAfter = 200 * time.Millisecond

// Starved reports whether the checks may have failed only because the machine was too slow. Wrong
// replies and panics are always bugs, except for those that a false death explains.
func (r Result) Starved() bool {
	return r.Late > starvedAfter && r.Failure == "" && !slices.ContainsFunc(r.Checks, r.isBug)
}

// isBug reports whether a check has failed in a way that no slow machine explains.
func (r Result) isBug(c Check) bool {
	if r.FalseDeaths > 0 && slices.Contains(lostInCrashes, c.Name) {
		return false
	}
	return !c.OK && slices.Contains(alwaysBugs, c.Name)
}

// Exceeds reports whether a figure whose name has this prefix is beyond its limit.
func (r Result) Exceeds(name string) bool {
	return slices.ContainsFunc(r.Checks, func(c Check) bool { return !c.OK && strings.HasPrefix(c.Name, name) })
}

// Line formats the result as one line.
func (r Result) Line(countsOnly bool) string {
	verdict := "ok  "
	if !r.Passed(countsOnly) {
		verdict = "FAIL"
	}
	f := r.Faulty
	line := fmt.Sprintf("%s %-18s failed Gets %d of %d, wrong values %d, origin loads %d, p50 %s, p99 %s (baseline %s), max %s",
		verdict, r.Scenario, f.Errors, f.Gets, f.Wrong, r.Loads, Brief(f.P50), Brief(f.P99), Brief(r.Steady.P99), Brief(f.Longest))
	if r.Agree > 0 {
		line += ", ring converged in " + Brief(r.Agree)
	}
	var figures []string
	for _, c := range r.Checks {
		figure := c.String()
		if countsOnly && c.Timed() {
			figure += " (not judged)"
		}
		figures = append(figures, figure)
	}
	for _, n := range r.Notes {
		figures = append(figures, fmt.Sprintf("%s %.4g", n.Name, n.Got))
	}
	line += " | " + strings.Join(figures, "; ")
	if r.Failure != "" {
		line += " | " + r.Failure
	}
	return line
}
