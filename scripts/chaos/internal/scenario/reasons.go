//go:build linux

package scenario

import (
	"fmt"
	"strings"
)

// meanings explain the checks whose names are not enough. The first entry whose term is part of a
// name applies.
var meanings = []struct{ term, text string }{
	{wrongValues, "Gets returned stale or corrupt data"},
	{removedServed, "Gets returned a value after it was invalidated"},
	{crashLines, "a member crashed or had a data race"},
	{unorderedKeys, "no sequential order of the operations explains the replies that clients got"},
	{"errors", "Gets failed on a running member while the origin was up"},
	{"values lost", "values in a group without an origin could no longer be read"},
	{"writes lost", "acknowledged writes could no longer be read"},
	{"concurrent loads", "the origin got too many requests at the same time"},
	{"loads", "the origin got more requests than it should"},
	{"p99", "the 99th percentile of the latency was too high"},
	{"key recovery", "the keys of a failed member took too long to work again"},
	{"ring convergence", "the members took too long to agree on who is in the cluster"},
	{"ring changes", "members joined or left the hash ring although none should have"},
	{"hit ratio recovery", "the cache took too long to become warm again"},
}

// Reasons says in words why a scenario has not passed. With countsOnly, it ignores durations.
func (r Result) Reasons(countsOnly bool) (reasons []string) {
	if r.Failure != "" {
		reasons = append(reasons, "the scenario could not be completed: "+r.Failure)
	}
	for _, c := range r.Checks {
		if c.fails(countsOnly) {
			reasons = append(reasons, c.reason())
		}
	}
	if len(reasons) > 0 && r.Starved() {
		const text = "the machine may be the cause: it was so busy that timers fired up to %s late; retry when it is idle"
		reasons = append(reasons, fmt.Sprintf(text, Brief(r.Late)))
	}
	return reasons
}

func (c Check) reason() string {
	if c.isCondition {
		return c.Name
	}
	text := fmt.Sprintf("%s: measured %s, but the limit is %s", c.Name, c.format(c.Got), c.format(c.Limit))
	for _, m := range meanings {
		if strings.Contains(c.Name, m.term) {
			return fmt.Sprintf("%s (%s)", m.text, text)
		}
	}
	return text
}
