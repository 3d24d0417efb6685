package serve

import (
	"cmp"
	"fmt"
	"strings"
	"sync"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/node"
)

// problemRestartRequired is a problem that only the command has, like node.ProblemReloadFailed.
const problemRestartRequired node.ProblemKind = "restart-required"

// maxListBytes limits a list of errors or settings in a problem. The log has all of it.
const maxListBytes = 1000

// problems are the current problems that the node cannot know, at most one of each kind. The zero
// value is ready to use, and it is safe for concurrent use.
type problems struct {
	mu     sync.Mutex // guards byKind
	byKind map[node.ProblemKind]node.Problem
}

func (p *problems) set(problem node.Problem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byKind == nil {
		p.byKind = map[node.ProblemKind]node.Problem{}
	}
	p.byKind[problem.Kind] = problem
}

func (p *problems) clear(kind node.ProblemKind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.byKind, kind)
}

// addTo is for node.AddStats.
func (p *problems) addTo(stats *node.Stats) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, problem := range p.byKind {
		stats.Problems = append(stats.Problems, problem)
	}
}

// reloadProblem describes a reload that has failed. file is empty if there is no configuration
// file.
func reloadProblem(file string, r reloadResult) node.Problem {
	what := "configuration reload"
	if file != "" {
		what = "reload of " + file
	}
	outcome := "failed; keeping the previous configuration"
	if r.applied {
		outcome = "partly failed"
	}
	return node.Problem{
		Kind:    node.ProblemReloadFailed,
		Subject: file,
		Message: fmt.Sprintf("%s %s: %s", what, outcome, shorten(strings.Join(r.texts, "; "), maxListBytes)),
		Remedy:  "fix the error and reload again with SIGHUP or systemctl reload; run p2pcache config check before any restart",
	}
}

// restartProblem describes changed settings that a running member cannot apply.
func restartProblem(file string, settings []string) node.Problem {
	where := cmp.Or(file, "the configuration")
	return node.Problem{
		Kind:    problemRestartRequired,
		Subject: file,
		Message: fmt.Sprintf("changes in %s take effect only after a restart: %s", where, shorten(strings.Join(settings, ", "), maxListBytes)),
		Remedy:  "restart the member, or revert the changes and reload",
	}
}

// shorten cuts text after limit bytes, and marks the cut.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return clip.Text(text, limit) + " (truncated)"
}
