package integration_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func (q *quorate) setMinMembers(count int, pods ...*pod) {
	q.t.Helper()
	for _, p := range pods {
		if err := p.SetMinMembers(count); err != nil {
			q.t.Fatal(err)
		}
		if got := p.Stats().MinMembers; got != count {
			q.t.Errorf("Stats.MinMembers is %d, want %d", got, count)
		}
	}
}

func TestSetMinMembersKeepsTheValuesAfterAScaleDown(t *testing.T) {
	for _, lower := range []int{0, 2} {
		t.Run(fmt.Sprint("to ", lower), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				q := newQuorate(s, 3, 3)
				pods := q.pods()
				q.setSessions(pods[0], "kept")
				q.wantRows(pods...)
				q.leave(pods[2])
				time.Sleep(5 * time.Second)
				wantNoQuorum(t, "Get", second(pods[0].group("sessions").Get(t.Context(), q.keys[0])))

				for _, p := range q.pods() {
					q.setMinMembers(lower, p)
					time.Sleep(time.Second)
				}
				q.awaitComplete()
				q.wantSessions("kept", q.pods()...)
				if loads := q.loadsOf(func() { q.wantRows(q.pods()...) }); loads > 0 {
					t.Errorf("%d keys were loaded again", loads)
				}
			})
		})
	}
}

func TestSetMinMembersFailsNoCallAndLosesNoValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 4, 0)
		q.setSessions(q.pods()[0], "kept")
		q.wantRows(q.pods()...)
		q.crash(q.pods()[3]) // nobody will ever get its journal
		q.awaitComplete()
		time.Sleep(3 * time.Second)
		loads := q.loads.Load()
		var slowest slowest
		stop := every(3*time.Millisecond, func() {
			defer slowest.noteSince(time.Now())
			q.call("rows", func(g *node.Group) { wantGet(t, g, anyOf(q.keys), "0") })
			q.call("sessions", func(g *node.Group) {
				wantGet(t, g, anyOf(q.keys), "kept")
				if err := g.Set(t.Context(), anyOf(q.keys[:10]), node.Value{Data: []byte("kept")}); err != nil {
					t.Error(err)
				}
			})
		})
		for _, count := range []int{2, 3, 2, 0, 3, 1} {
			for _, p := range q.pods() {
				q.setMinMembers(count, p)
				time.Sleep(150 * time.Millisecond)
			}
		}
		stop()
		if slowest.took > 200*time.Millisecond {
			t.Errorf("the slowest call took %v", slowest.took)
		}
		q.wantSessions("kept", q.pods()...)
		if more := q.loads.Load() - loads; more > 0 {
			t.Errorf("%d keys were loaded again", more)
		}
	})
}

func TestSetMinMembersAboveTheClusterSizeCanBeUndone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 0)
		q.setSessions(q.pods()[0], "kept")
		q.crash(q.pods()[2])
		q.awaitComplete()
		time.Sleep(3 * time.Second)
		q.setMinMembers(5, q.pods()...)
		wantNoQuorum(t, "Get", second(q.pods()[0].group("sessions").Get(t.Context(), q.keys[0])))
		time.Sleep(3 * time.Second)
		q.setMinMembers(2, q.pods()...)
		q.awaitComplete()
		q.wantSessions("kept", q.pods()...)
	})
}

func TestSetMinMembersProtectsFromTheNextPartition(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 0)
		pods := q.pods()
		q.wantRows(pods...)
		q.wantRows(pods...) // these hits have verdicts that no lease limits
		q.setMinMembers(2, pods...)
		q.awaitComplete()
		q.isolate(pods[0])
		time.Sleep(5 * time.Second)
		q.number.Add(1)
		mustRemove(t, pods[1].group("rows"), q.keys...)
		q.wantRows(pods...)
		wantCallsToFail(t, pods[0])
	})
}

func TestSetMinMembersIsChecked(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		p := newQuorate(s, 1, 2).pods()[0]
		wantRefused := func(err error, want string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		wantRefused(p.SetMinMembers(-1), "must not be negative")
		wantRefused(p.SetMinMembers(node.MaxMembers+1), "must not exceed")
		if err := errors.Join(p.SetMinMembers(0), p.SetPeers("http://10.0.0.9:9999")); err != nil {
			t.Fatal(err)
		}
		wantRefused(p.SetMinMembers(2), "requires gossip")
		p.Close()
		if err := p.SetMinMembers(0); !errors.Is(err, node.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	})
}
