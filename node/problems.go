package node

import (
	"cmp"
	"slices"
)

// Problem is a condition of a member that needs an operator's attention. It is listed in
// [Stats.Problems] for as long as it lasts. The metrics, the admin dashboard and "p2pcache members"
// all show that list. Other packages can append to it with [AddStats].
type Problem struct {
	// Kind is a label of the metric p2pcache_problems, so it must come from a small, fixed set.
	Kind ProblemKind

	// Critical is true if requests fail or results may be wrong. Otherwise it is a warning.
	Critical bool

	// Subject names the group, table, file or other member that is affected. It is empty if the
	// problem concerns the whole member.
	Subject string

	// Message says what has failed and why, and names the Subject. Remedy says what to do. Both
	// are human-readable text that may change between releases. They begin in lower case, end
	// without a period, and must not contain secrets.
	Message, Remedy string
}

// ProblemKind classifies a [Problem]. Programs may define their own kinds.
type ProblemKind string

// The kinds of problems that p2pcache reports.
const (
	ProblemNotJoined     ProblemKind = "not-joined"           // no seed has accepted the member
	ProblemNoQuorum      ProblemKind = "no-quorum"            // see Config.MinMembers
	ProblemCertificate   ProblemKind = "certificate-expiring" // or expired, or not yet valid
	ProblemOriginFailing ProblemKind = "origin-failing"       // the loads of a group fail
	ProblemReloadFailed  ProblemKind = "reload-failed"        // of the configuration
	ProblemDatabaseLag   ProblemKind = "database-lagging"     // pgmemo cannot keep up, or connect
	ProblemTriggersLost  ProblemKind = "triggers-lost"        // writes to a watched table go unseen
)

// sortProblems establishes the order of Stats.Problems.
func sortProblems(problems []Problem) {
	rank := func(p Problem) int {
		if p.Critical {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Subject, b.Subject))
	})
}
