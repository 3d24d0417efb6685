package node_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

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
