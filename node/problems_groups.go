package node

import (
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/redact"
)

const (
	// snapshotPatience is how long a restore may wait for other members before that is a problem.
	// The members of a cluster that restarts do not return at the same moment.
	snapshotPatience = 30 * time.Second

	// abandonedShownFor is for how long an abandoned invalidation is a problem. How long its stale
	// value lives is not known.
	abandonedShownFor = 5 * time.Minute
)

// groupProblems returns the problems of a member's groups.
func groupProblems(groups []*Group) []Problem {
	problems := originProblems(groups)
	for _, g := range groups {
		if p, ok := snapshotProblem(g); ok {
			problems = append(problems, p)
		}
		if p, ok := invalidationProblem(g); ok {
			problems = append(problems, p)
		}
	}
	return problems
}

// originProblems adds the last error only to those problems that may be listed, because redacting
// thousands of errors would slow down each scrape. groups must be sorted by name.
func originProblems(groups []*Group) (problems []Problem) {
	explained := make(map[bool]int) // by Problem.Critical
	for _, g := range groups {
		if g.options.Hidden.Gets { // its Loader has no origin
			continue
		}
		failures := g.loader.Origin.Failures()
		p, ok := originProblem(g, failures)
		if !ok {
			continue
		}
		if failures.LastError != "" && explained[p.Critical] < maxProblemsOfKind {
			p.Message += "; last error: " + redact.Secrets(failures.LastError)
		}
		explained[p.Critical]++
		problems = append(problems, p)
	}
	return problems
}

func originProblem(g *Group, f origin.Failures) (_ Problem, ok bool) {
	p := Problem{Kind: ProblemOriginFailing, Subject: g.name}
	switch {
	case !f.IsDown && g.loader.Origin.IsBroken():
		p.Message = fmt.Sprintf("the origin of group %q fails on this member only, so other members load on its behalf", g.name)
		p.Remedy = "check this member's credentials for the origin, and its network"
	case f.Failed > 0:
		p.Critical = f.IsDown || f.FailsMostly
		p.Message = fmt.Sprintf("the origin of group %q is failing: %d of the last %d loads failed", g.name, f.Failed, f.Calls)
		p.Remedy = "fix the cause of the last error; if that is the origin, check that it is up, is reachable and accepts this member's credentials"
	default:
		return p, false
	}
	return p, true
}

func snapshotProblem(g *Group) (_ Problem, ok bool) {
	if g.options.Local {
		return Problem{}, false
	}
	s := g.snapshot.Status()
	isWaiting := SnapshotState(s.State) == SnapshotWaiting && len(s.WaitingFor) > 0
	if !isWaiting || (!s.IsStuck && time.Since(s.Since) < snapshotPatience) {
		return Problem{}, false
	}
	const skip = `run "p2pcache members forget --restore NAME", or call Node.RestoreWithout; ` +
		"invalidated or overwritten values may then reappear"
	p := Problem{
		Kind:    ProblemSnapshotStuck,
		Subject: g.name,
		Message: fmt.Sprintf("cannot restore the snapshot of group %q: waiting for %s to rejoin", g.name, firstNames(s.WaitingFor)),
		Remedy:  "start the missing members; if one will not return, " + skip,
	}
	if s.IsStuck {
		p.Message = fmt.Sprintf("cannot restore the snapshot of group %q: %s", g.name, s.Reason)
		p.Remedy = "to skip that member, " + skip
	}
	return p, true
}

func invalidationProblem(g *Group) (_ Problem, ok bool) {
	p := Problem{Kind: ProblemInvalidationsFailing, Subject: g.name}
	pending, _ := g.retries.Stats()
	switch {
	case g.retries.HasAbandoned(abandonedShownFor):
		p.Critical = true
		p.Message = fmt.Sprintf("invalidations in group %q failed in the last %.0f minutes and will not be retried, "+
			"so stale values may be served", g.name, abandonedShownFor.Minutes())
		p.Remedy = "see this member's log for the keys; once all members are reachable, invalidate them again or purge the group"
	case pending > 0:
		p.Message = fmt.Sprintf("failed invalidations in group %q are being retried (%d pending), "+
			"and stale values may be served until they succeed", g.name, pending)
		p.Remedy = "check for members that are down or unreachable"
	default:
		return p, false
	}
	return p, true
}
