package integration_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func withUncleanRecovery(f *fleet) { f.unclean = true }

// failInDeploy lets one of three members leave, and a second one fail. It then replaces both.
func (q *quorate) failInDeploy(fail func(...*pod)) (survivor *pod) {
	pods := q.pods()
	q.setSessions(pods[0], "old")
	q.wantRows(pods...)
	q.leave(pods[2])
	q.awaitComplete()
	fail(pods[1])
	time.Sleep(5 * time.Second)
	q.add(2)
	return pods[0]
}

// silence cuts pods off, and leaves them running.
func (q *quorate) silence(pods ...*pod) {
	q.withdraw(pods)
	q.isolate(pods...)
}

func (q *quorate) wantNoSessions(p *pod) {
	q.t.Helper()
	for _, key := range q.keys {
		if v, err := p.group("sessions").Get(q.t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			q.t.Fatalf("%s: got %q, %v; want ErrNotFound", key, v.String(), err)
		}
	}
}

func hiddenProblemOf(p *pod) (node.Problem, bool) {
	for _, problem := range p.Stats().Problems {
		if problem.Kind == "entries-hidden" {
			return problem, true
		}
	}
	return node.Problem{}, false
}

func TestQuorumLossByACrashDropsAllEntriesByDefault(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		survivor := q.failInDeploy(q.crash)
		q.awaitComplete()
		q.wantNoSessions(survivor)
	})
}

func TestUncleanRecoveryKeepsOnlyTheEntriesWithoutAnOrigin(t *testing.T) {
	for name, fail := range map[string]func(*quorate, ...*pod){"crash": (*quorate).crash, "silence": (*quorate).silence} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				q := newQuorate(s, 3, 2, withUncleanRecovery)
				q.failInDeploy(func(pods ...*pod) { fail(q, pods...) })
				q.number.Add(1) // the failed member may have invalidated the rows
				q.awaitComplete()
				q.wantSessions("old", q.pods()...)
				q.wantRows(q.pods()...)
			})
		})
	}
}

func TestUncleanRecoveryKeepsTheEntriesOfSeveralSurvivors(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 3, withUncleanRecovery)
		q.setSessions(q.pods()[0], "old")
		q.crash(q.pods()[2])
		time.Sleep(5 * time.Second)
		q.add(1)
		q.awaitComplete()
		q.wantSessions("old", q.pods()...)
	})
}

func TestUncleanRecoveryDropsEntriesOfExcludedMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 5, 3, withUncleanRecovery)
		pods := q.pods()
		q.setSessions(pods[0], "old")
		q.isolate(pods[0])
		time.Sleep(8 * time.Second)
		mustRemove(t, pods[1].group("sessions"), q.keys...)
		q.crash(pods[2:]...)
		q.net.Cut(nil)
		q.add(1)
		q.awaitComplete()
		q.wantNoSessions(pods[0])
	})
}

func TestProblemsListHiddenEntriesUntilTheJournalComes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 3, 2)
		silent := q.pods()[1]
		survivor := q.failInDeploy(q.silence)
		time.Sleep(8 * time.Second)
		p, _ := hiddenProblemOf(survivor)
		if !p.Critical || !strings.Contains(p.Message, silent.Self().Name) || !strings.Contains(p.Remedy, "dropped within 4m") {
			t.Errorf("got %+v, want a critical problem with the silent member and the time left", p)
		}
		q.net.Cut(nil)
		waitFor(t, "the problem has ended", func() bool { _, ok := hiddenProblemOf(survivor); return !ok })
	})
}

func TestProblemsListNoHiddenEntriesInAJoinOrWithoutAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 2, 2)
		first := q.pods()[0]
		q.setSessions(first, "kept")
		stop := every(5*time.Millisecond, func() {
			if p, ok := hiddenProblemOf(first); ok {
				t.Errorf("got %+v", p)
			}
		})
		defer stop()
		q.leave(q.pods()[1])
		time.Sleep(6 * time.Second)
		q.add(2)
		q.awaitComplete()
		q.wantSessions("kept", q.pods()...)
	})
}

// startInTurn starts machines with a quorum one after the other, as a StatefulSet does.
func startInTurn(all []*machine) {
	var nodes []*node.Node
	var seed *machine
	for _, m := range all {
		m.start(seed, func(cfg *node.Config) { cfg.MinMembers = len(all)/2 + 1 })
		seed = all[0]
		nodes = append(nodes, m.Node)
		time.Sleep(3 * time.Second)
	}
	nodetest.WaitAgreed(seed.s.t, nodes...)
}

func TestQuorumSurvivesRestartsOfAllMembersFromSnapshots(t *testing.T) {
	stops := map[string]func(all []*machine){
		"at once": func(all []*machine) { stopAll(all...) },
		"in turn": func(all []*machine) {
			for _, m := range all {
				stopAll(m)
			}
		},
		"in turn with pauses": func(all []*machine) {
			for _, m := range all {
				stopAll(m)
				time.Sleep(10 * time.Second)
			}
		},
		"and once more before there is a quorum": func(all []*machine) {
			stopAll(all...)
			all[0].start(nil, func(cfg *node.Config) { cfg.MinMembers = len(all)/2 + 1 })
			time.Sleep(3 * time.Second)
			stopAll(all[0])
		},
	}
	for name, stop := range testenv.Only(stops, "and once more before there is a quorum") {
		for _, size := range testenv.First(1, []int{3, 5}) {
			t.Run(fmt.Sprint(size, " stop ", name), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					var all []*machine
					for i := range size {
						dir := filepath.Join(t.TempDir(), "new")
						all = append(all, &machine{s: s, name: fmt.Sprint("m", i), dir: dir, group: node.GroupConfig{Replicas: size / 2}})
					}
					startInTurn(all)
					keys := testKeys(100)
					all[0].fill(keys)
					began := time.Now()
					stop(all)
					if took := time.Since(began); took > time.Duration(size)*12*time.Second {
						t.Errorf("the stop took %v", took)
					}
					startInTurn(all)
					for _, m := range all {
						m.wantFound(keys, len(keys))
					}
				})
			})
		}
	}
}

func TestQuorumLossDelaysLeaveOnlyBrieflyForInvalidations(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 2, 3)
		time.Sleep(5 * time.Second)
		for _, p := range q.pods() {
			rows := p.group("rows")
			wantNoQuorum(t, "Remove", rows.Remove(t.Context(), "k"))
			if took := q.leave(p); took > 5*time.Second || rows.Stats().AbandonedRemovals != 1 {
				t.Errorf("Leave took %v, and reports %d abandoned invalidations", took, rows.Stats().AbandonedRemovals)
			}
		}
	})
}

func TestQuorumLossLeavesTypedGroupsLoading(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		p := newQuorate(s, 1, 2).pods()[0]
		loads := 0
		numbers, err := node.NewTypedGroup(p.Node, "numbers", node.GroupConfig{}, node.JSON[int](), node.TypedOrigin[int]{
			Load: func(context.Context, string) (int, time.Duration, error) {
				loads++
				return loads, 0, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		one, errOfOne := numbers.Get(t.Context(), "k")
		many, errOfMany := numbers.GetMany(t.Context(), []string{"k"})
		if one != 1 || many["k"] != 2 || errOfOne != nil || errOfMany != nil {
			t.Errorf("got %d, %v and %v, %v; want one load for each call", one, errOfOne, many, errOfMany)
		}
		wantNoQuorum(t, "Set", numbers.Set(t.Context(), "k", 7, 0))
		wantNoQuorum(t, "Remove", numbers.Remove(t.Context(), "k"))
	})
}
