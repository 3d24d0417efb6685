package pages_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// onlyMember is a node that has no other member to compare its groups with.
type onlyMember struct{ edited }

func (onlyMember) Members() []node.Member { return []node.Member{one} }

func TestTheEndOfAProblemIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		failForAWhile := func(s *node.Stats) {
			s.Problems = []node.Problem{{Kind: node.ProblemCertificate}}
			for group, lasts := range map[string]time.Duration{"a": 12 * time.Second, "b": 28 * time.Second} {
				if time.Since(began) < lasts {
					s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemOriginFailing, Subject: group})
				}
			}
		}
		var log strings.Builder
		p := pages.New(pages.Config{})
		p.Show(onlyMember{edited{edit: failForAWhile}}, zerolog.New(&log))
		time.Sleep(time.Minute)
		p.Close()
		const want = `{"level":"info","kind":"origin-failing","lasted_ms":30000,"message":"problem cleared"}` + "\n"
		if log.String() != want {
			t.Errorf("the log is %q, want %q", log.String(), want)
		}
	})
}
