package metrics

import (
	"maps"
	"regexp"
	"slices"

	"github.com/p2pcache/p2pcache/node"
)

var (
	problemsCount = desc("p2pcache_problems",
		"Number of current problems of this member, by kind and severity: critical or warning.", "kind", "severity")
	lastReloadSuccessful = desc("p2pcache_config_last_reload_successful",
		"0 if the last configuration reload failed, and 1 otherwise.")
)

// problemKinds have series even without a problem, so that a graph shows zero instead of no data.
var problemKinds = [...]node.ProblemKind{
	node.ProblemNotJoined, node.ProblemNoQuorum, node.ProblemCertificate, node.ProblemOriginFailing,
	node.ProblemReloadFailed, node.ProblemDatabaseLag, node.ProblemTriggersLost,
}

// kindLabel matches the kinds that become labels. Programs define their own kinds, and one that is
// free text, such as an error, would start a new series whenever it changes.
var kindLabel = regexp.MustCompile(`^[\w./-]{1,64}$`)

// problems reports neither subjects nor messages, because there is no bound on their number.
func (m *reporter) problems(all []node.Problem) {
	type count struct{ critical, warning float64 }
	counts := map[node.ProblemKind]count{}
	for _, kind := range problemKinds {
		counts[kind] = count{}
	}
	for _, p := range all {
		kind := p.Kind
		if !kindLabel.MatchString(string(kind)) {
			kind = "other"
		}
		c := counts[kind]
		if p.Critical {
			c.critical++
		} else {
			c.warning++
		}
		counts[kind] = c
	}
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		m.gauge(problemsCount, counts[kind].critical, string(kind), "critical")
		m.gauge(problemsCount, counts[kind].warning, string(kind), "warning")
	}
	m.flag(lastReloadSuccessful, counts[node.ProblemReloadFailed] == count{})
}
