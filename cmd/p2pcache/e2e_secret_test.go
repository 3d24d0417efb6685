package main_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// secretCluster is a set of processes that read the secret from a file of their own.
type secretCluster struct {
	nodes []*process
	files []string
}

// startSecretCluster starts three processes that share a secret.
func startSecretCluster(t *testing.T, secret string) secretCluster {
	var k secretCluster
	for i := range 3 {
		k.files = append(k.files, file(t, "secret", secret+"\n"))
		args := []string{slowSuspicion, "--group", "notes=1MiB,hot-ttl=0", "--secret-file", k.files[i]}
		if i > 0 {
			args = append(args, "--join", k.nodes[0].gossip)
		}
		k.nodes = append(k.nodes, serve(t, args...))
	}
	awaitAgreement(t, waitTimeout, k.nodes...)
	return k
}

// writeSecret writes the secret file of a process and makes the process read it.
func (k secretCluster) writeSecret(t *testing.T, i int, lines string) {
	t.Helper()
	if err := os.WriteFile(k.files[i], []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	k.nodes[i].reload(`reloaded=["secret"]`)
}

// load writes and reads keys at each process until stop is called. rounds counts how often all keys
// were read and written.
func (k secretCluster) load(t *testing.T) (rounds *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	rounds = new(atomic.Int64)
	for i, p := range k.nodes {
		all.Go(func() {
			for ; ctx.Err() == nil; rounds.Add(1) {
				for n := range 20 {
					path := value("notes", fmt.Sprint(i, "-", n))
					if r, err := p.do(http.MethodPut, path, path); err != nil || r.code != http.StatusNoContent {
						t.Errorf("PUT: %v, %v", r, err)
					}
					if r, err := p.do(http.MethodGet, path, ""); err != nil || r != (reply{http.StatusOK, path}) {
						t.Errorf("GET: %v, %v", r, err)
					}
				}
			}
		})
	}
	return rounds, func() { cancel(); all.Wait() }
}

// awaitAnswers waits until an operator who asks one process for statistics gets those of all
// processes. No process may refuse the request, but a busy one may take too long at first.
func (k secretCluster) awaitAnswers(t *testing.T, p *process, secret string) {
	t.Helper()
	eventually(t, waitTimeout, "all tell what they count", func() bool {
		r := tool(t, "stats", "--server", p.listen, "--secret-file", secret, "--json")
		if r.code != 0 || strings.Contains(r.out, "401 Unauthorized") {
			t.Fatalf("stats: exit %d, %s%s; want that nobody refuses", r.code, r.out, r.err)
		}
		return strings.Count(r.out, `"state":"ready"`) == len(k.nodes)
	})
}

func TestSecretRotatesWithoutDowntime(t *testing.T) {
	t.Parallel()
	k := startSecretCluster(t, "before")
	rounds, stop := k.load(t)
	defer stop()
	late := watchTimerDelay(t)
	operator := filepath.Join(t.TempDir(), "secret")
	for _, lines := range []string{"before\nafter\n", "after\nbefore\n", "after\n"} {
		for i, p := range k.nodes {
			k.writeSecret(t, i, lines)
			for end := rounds.Load() + testenv.Size[int64](2, 6); rounds.Load() < end && !t.Failed(); {
				if err := os.WriteFile(operator, []byte(lines), 0o600); err != nil {
					t.Fatal(err)
				}
				k.awaitAnswers(t, p, operator)
			}
		}
	}
	stop()
	for _, p := range k.nodes {
		metrics := p.ask(http.MethodGet, "/metrics", "").body
		if strings.Contains(metrics, `code="unauthorized"`) || strings.Contains(metrics, `code="no-reply"`) && late() < maxTimerDelay {
			t.Errorf("members refused each other, with timers late by %v at most:\n%s", late(), metrics)
		}
	}
	awaitAgreement(t, waitTimeout, append(k.nodes, serve(t, slowSuspicion, "--group", "notes=1MiB,hot-ttl=0", "--secret-file", operator, "--join", k.nodes[2].gossip))...)
	wantError(t, tool(t, "stats", "--server", k.nodes[0].listen, "--secret-file", file(t, "old", "before")), 1, "the secrets differ")
}

func TestSecretAndTokenFilesHaveLineLimits(t *testing.T) {
	lines := file(t, "lines", "1\n2\n\n3\n4\n5\n")
	wantError(t, p2p("", "get", "g", "k", "--secret-file", lines), 2, "at most 4 secrets, one per line with the active one first, got 5")
	wantError(t, p2p("", "get", "g", "k", "--token-file", lines), 2, "exactly one token, got 5 lines")
}
