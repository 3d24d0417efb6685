package tenure_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// The asker may take its peer for one that lacks the group, and then owns that peer's keys too. The
// peer asks no question here, as if its link were slow.
func TestRoundLearnsGroupsFromAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex // guards reported
		var reported []string
		start := func(groups ...string) *tenure.Node {
			n := new(tenure.Node)
			n.Init(tenure.Config{
				Context: t.Context(), Tasks: new(task.Scope), Clock: new(hlc.Clock), Recheck: new(recheck.Signal),
				Timing: tenure.Timing{Pause: term, Term: term},
			})
			for _, group := range groups {
				onMember := func(name string) {
					mu.Lock()
					defer mu.Unlock()
					reported = append(reported, name+" has "+group)
				}
				ring := new(peers.Set).NewGroupRing(t.Context(), group, 1, nil)
				c := n.NewClaim(tenure.ClaimConfig{Name: group, Replicas: 1, Store: emptyStore{}, Members: ring, OnMember: onMember})
				c.Open()
			}
			return n
		}
		asker, peer := start("shared", "private"), start("shared")
		first := tenure.Member{ID: 1, Name: "asker", OnRing: true}
		second := tenure.Member{ID: 2, Name: "peer", OnRing: true, Ask: peer.Answer}
		peer.SetView(tenure.View{Serial: 1, Self: second, Others: []tenure.Member{first}})
		asker.SetView(tenure.View{Serial: 1, Self: first, Others: []tenure.Member{second}})
		go asker.Run(nil)
		synctest.Wait()

		mu.Lock()
		defer mu.Unlock()
		if !slices.Contains(reported, "peer has shared") || slices.Contains(reported, "peer has private") {
			t.Errorf("the groups have learned %q", reported)
		}
	})
}
