package tenure_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// The asker may take its peer for one that lacks the group, and then owns that peer's keys too. The
// peer asks no question here, as if its link were slow.
func TestRoundLearnsGroupsFromAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := learnedFromAnswer(t, transport.NotCached); !slices.Equal(got, []string{"shared"}) {
			t.Errorf("a has learned that b has the groups %q", got)
		}
	})
}

func TestAnswerDoesNotUndoALaterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := learnedFromAnswer(t, transport.UnknownGroup); len(got) > 0 {
			t.Errorf("a has learned that b has the groups %q", got)
		}
	})
}

// learnedFromAnswer returns the groups of b that a learns of in a round. Only a has the group
// "private". b answers that it has "shared", although it has refused a request for that group. It
// replies to further requests with the given code.
func learnedFromAnswer(t *testing.T, code transport.Code) (reported []string) {
	host := simnet.New(simnet.Config{}).Host(peerstest.Loopback)
	a, b := peerstest.Listen(t, host, 'a'), peerstest.Listen(t, host, 'b')
	set := new(peers.Set)
	set.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Tasks: new(task.Scope), Clock: new(hlc.Clock),
		Connect: peerstest.Connect(host), OnChange: func(*peers.View) {},
	})
	t.Cleanup(set.Close)
	set.SetStatic("a", []membership.Member{a.Member, b.Member})
	ring := set.NewGroupRing(t.Context(), "shared", 1, func() {})
	ring.Open()
	b.Answers(transport.Response{Code: transport.UnknownGroup}, 0)
	if !ring.Check(t.Context(), set.View().Find("b")) {
		t.Fatal("b has not refused the request")
	}
	b.Answers(transport.Response{Code: code}, 0)

	var mu sync.Mutex // guards reported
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
				if name == "b" {
					reported = append(reported, group)
				}
			}
			c := n.NewClaim(tenure.ClaimConfig{Name: group, Replicas: 1, Store: emptyStore{}, Members: ring, OnMember: onMember})
			c.Open()
		}
		return n
	}
	asker, peer := start("shared", "private"), start("shared")
	first := tenure.Member{ID: 1, Name: "a", OnRing: true}
	second := tenure.Member{ID: 2, Name: "b", OnRing: true, Ask: peer.Answer}
	peer.SetView(tenure.View{Serial: 1, Self: second, Others: []tenure.Member{first}})
	asker.SetView(tenure.View{Serial: 1, Self: first, Others: []tenure.Member{second}})
	go asker.Run(nil)
	synctest.Wait()

	mu.Lock()
	defer mu.Unlock()
	return slices.Compact(reported)
}
