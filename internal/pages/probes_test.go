package pages_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

func TestStrictReadinessFailsOnlyForAnIsolatedMember(t *testing.T) {
	const ready = "200 ready\n"
	for problem, strict := range map[node.Problem]string{
		{Kind: node.ProblemNotJoined, Critical: true}:     "503 not-joined\n",
		{Kind: node.ProblemNoQuorum, Critical: true}:      "503 no-quorum\n",
		{Kind: node.ProblemUnreachable, Critical: true}:   "503 unreachable\n",
		{Kind: node.ProblemAddressLost, Critical: true}:   "503 address-lost\n",
		{Kind: node.ProblemNotJoined}:                     ready,
		{Kind: node.ProblemOriginFailing, Critical: true}: ready,
	} {
		p := show(t, pages.Config{}, edited{edit: func(s *node.Stats) { s.Problems = append(s.Problems, problem) }})
		p.SetReady()
		for query, want := range map[string]string{"": ready, "?strict=false": ready, "?strict": strict, "?strict=true": strict} {
			w := ask(p, http.MethodGet, "/readyz"+query)
			if got := fmt.Sprint(w.Code, " ", w.Body); got != want {
				t.Errorf("/readyz%s with %+v: got %q, want %q", query, problem, got, want)
			}
		}
	}
}

func TestStrictReadinessReadsTheStatisticsOncePerSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		p := show(t, pages.Config{}, edited{edit: func(*node.Stats) { reads.Add(1) }})
		p.SetReady()
		synctest.Wait()
		reads.Store(0)
		for range 20 {
			ask(p, http.MethodGet, "/readyz?strict")
			time.Sleep(100 * time.Millisecond)
		}
		if got := reads.Load(); got != 2 {
			t.Errorf("%d reads in two seconds, want 2", got)
		}
	})
}
