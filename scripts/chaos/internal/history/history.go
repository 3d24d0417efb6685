package history

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// LateEffect is how long after its end a call with an unknown outcome may still take effect.
	LateEffect = 10 * time.Second

	// shown is the number of calls that a violation shows before, and after, the order breaks.
	shown = 5
)

// History is a list of calls. The zero value is empty. It is safe for concurrent use.
type History struct {
	mu    sync.Mutex
	calls []Call // guarded by mu
}

// Add records a call that has ended.
func (h *History) Add(c Call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, c)
}

// Calls returns the calls so far.
func (h *History) Calls() []Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.calls)
}

// Verdict is the result of a check.
type Verdict struct {
	Keys       int      // that were checked
	Violations []string // a few lines for each key whose calls are not linearizable
}

// Rule says what a Get may return while it overlaps a write.
type Rule uint8

const (
	// AllCalls holds Gets to the same order as all other calls. Once a Get has returned the new
	// value, no later one may return the old value.
	AllCalls Rule = iota
	// ExceptOverlappingGets lets Gets return the old and the new value in any order until the write
	// has returned. A group with several replicas promises no more.
	ExceptOverlappingGets
)

// Check checks the calls on each key, which must be missing at first. It returns an error if that
// takes longer than limit.
func Check(calls []Call, rule Rule, limit time.Duration) (Verdict, error) {
	deadline := time.Now().Add(limit)
	var verdict Verdict
	for _, onKey := range byKey(calls) {
		key, ops := onKey[0].Key, withoutImpliedGets(operations(onKey, rule))
		result, info := porcupine.Unknown, porcupine.LinearizationInfo{}
		if left := time.Until(deadline); left > 0 { // to porcupine, 0 means no limit
			result, info = porcupine.CheckOperationsVerbose(model, ops, left)
		}
		switch result {
		case porcupine.Unknown:
			return verdict, fmt.Errorf("history: no verdict on the %d calls on key %s after %v", len(onKey), key, limit)
		case porcupine.Illegal:
			verdict.Violations = append(verdict.Violations, explain(key, ops, info))
		}
		verdict.Keys++
	}
	return verdict, nil
}

var model = porcupine.Model{
	Init: func() any { return missing },
	Step: func(value, call, _ any) (bool, any) { return call.(*Call).step(value.(string)) },
}

// byKey returns the calls on each key, followed by the removals of prefixes that may have hit it.
// Keys are in the order of their first calls.
func byKey(calls []Call) [][]Call {
	keys := map[string][]Call{}
	var removals []Call
	for _, c := range calls {
		switch {
		case c.Op == RemovePrefix:
			removals = append(removals, c)
		case c.Op != Get || c.Outcome != Unknown:
			keys[c.Key] = append(keys[c.Key], c)
		}
	}
	for key, onKey := range keys {
		slices.SortFunc(onKey, byBeginning)
		first, last := onKey[0].Began, slices.MaxFunc(onKey, byEnd).Ended
		for _, c := range removals {
			inTime := c.Ended >= first || c.Outcome == Unknown && c.Ended+LateEffect >= first
			if inTime && c.Began <= last && strings.HasPrefix(key, c.Key) {
				keys[key] = append(keys[key], c)
			}
		}
	}
	return slices.SortedFunc(maps.Values(keys), func(a, b []Call) int { return byBeginning(a[0], b[0]) })
}

func byBeginning(a, b Call) int { return cmp.Compare(a.Began, b.Began) }
func byEnd(a, b Call) int       { return cmp.Compare(a.Ended, b.Ended) }

// operations gives each call the interval in which it must take effect.
func operations(calls []Call, rule Rule) []porcupine.Operation {
	ops := make([]porcupine.Operation, len(calls))
	for i, c := range calls {
		from, to := c.Began, c.latestEffect()
		if c.Op == Get && rule == ExceptOverlappingGets {
			from, to = withOverlappedWrites(c, calls)
		}
		ops[i] = porcupine.Operation{Input: &calls[i], Call: int64(from), Return: int64(to)}
	}
	return ops
}

// withoutImpliedGets leaves out each Get whose interval contains that of another with the same
// reply. It could take effect together with that one, so the verdict stays the same. Otherwise the
// check would try each subset of the many Gets that overlap a slow write.
func withoutImpliedGets(ops []porcupine.Operation) (needed []porcupine.Operation) {
	for _, op := range ops {
		impliesOp := func(other porcupine.Operation) bool { return implies(other, op) }
		impliedByOp := func(other porcupine.Operation) bool { return implies(op, other) }
		if !slices.ContainsFunc(needed, impliesOp) {
			needed = append(slices.DeleteFunc(needed, impliedByOp), op)
		}
	}
	return needed
}

// implies reports whether both are Gets, and outer is valid in every order in which inner is.
func implies(inner, outer porcupine.Operation) bool {
	a, b := inner.Input.(*Call), outer.Input.(*Call)
	return a.Op == Get && b.Op == Get && a.Outcome == b.Outcome && a.Got == b.Got &&
		outer.Call <= inner.Call && inner.Return <= outer.Return
}

// withOverlappedWrites returns the interval of a Get together with the writes that it overlaps. So
// the Get may return any value that the key had during them.
func withOverlappedWrites(get Call, calls []Call) (from, to time.Duration) {
	from, to = get.Began, get.Ended
	for _, w := range calls {
		if w.mayHaveWritten() && w.Began <= get.Ended && get.Began <= w.latestEffect() {
			from, to = min(from, w.Began), max(to, w.Ended)
		}
	}
	return from, to
}

// latestEffect returns the end of the call's interval. A call with an unknown outcome may take
// effect after all others, which is the same as never.
func (c Call) latestEffect() time.Duration {
	if c.Outcome == Unknown {
		return math.MaxInt64
	}
	return c.Ended
}

// explain shows the last changes in the longest valid order, and the first calls not in it.
func explain(key string, ops []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var calls []Call
	for _, op := range ops {
		calls = append(calls, *op.Input.(*Call))
	}
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	value := missing
	var changes []Call
	for _, i := range longest {
		if _, next := calls[i].step(value); next != value {
			value, changes = next, append(changes, calls[i])
		}
	}
	var text strings.Builder
	fmt.Fprintf(&text, "key %s: only %d of %d calls are linearizable; the last changes are",
		key, len(longest), len(calls))
	for _, c := range changes[max(0, len(changes)-shown):] {
		fmt.Fprintf(&text, "\n\t\t%v", c)
	}
	var rest []Call
	for i, c := range calls {
		if !slices.Contains(longest, i) {
			rest = append(rest, c)
		}
	}
	slices.SortFunc(rest, func(a, b Call) int { return cmp.Compare(a.latestEffect(), b.latestEffect()) })
	fmt.Fprintf(&text, "\n\tthe key is then %.60s, which contradicts", cmp.Or(value, "missing"))
	for _, c := range rest[:min(len(rest), shown)] {
		fmt.Fprintf(&text, "\n\t\t%v", c)
	}
	return text.String()
}
