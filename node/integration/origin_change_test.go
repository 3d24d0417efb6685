package integration_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// namedOrigins has origins whose values are their names, and counts the loads of the new one.
type namedOrigins struct{ newLoads atomic.Int64 }

// config returns a group whose Loader reads from the origin that name holds when it is called.
func (o *namedOrigins) config(name *atomic.Value) node.GroupConfig {
	load := func(ctx context.Context, key string) (node.Value, error) {
		from := name.Load().(string)
		if from == "new" {
			o.newLoads.Add(1)
		}
		if key == "slow" {
			return node.Value{Data: []byte(from)}, sleep(ctx, time.Second)
		}
		return node.Value{Data: []byte(from)}, nil
	}
	return node.GroupConfig{Load: load, OriginID: name.Load().(string), Replicas: 2, StaleIfError: time.Hour}
}

func (o *namedOrigins) fixed(name string) node.GroupConfig {
	var v atomic.Value
	v.Store(name)
	return o.config(&v)
}

// wantOnlyNew checks that all machines serve the new origin's values, and load each key once.
func (o *namedOrigins) wantOnlyNew(t *testing.T, all []*machine, keys []string) {
	t.Helper()
	o.newLoads.Store(0)
	for range 2 {
		for _, m := range all {
			for _, key := range keys {
				mustGet(t, m.g, key, "new")
			}
		}
		time.Sleep(5 * time.Second)
	}
	if loads := o.newLoads.Load(); loads > int64(len(keys)) {
		t.Errorf("%d loads of %d keys", loads, len(keys))
	}
}

func readEverywhere(all []*machine, keys []string) {
	for _, m := range all {
		m.found(keys)
	}
}

func TestSetOriginIDOnEachMemberLeavesNoOldValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys, names := new(namedOrigins), append(testKeys(30), "slow"), make([]atomic.Value, 3)
		var all []*machine
		for i, n := range s.start(len(names)) {
			names[i].Store("old")
			all = append(all, &machine{s: s, Node: n, g: newGroup(t, n, "g", o.config(&names[i]))})
		}
		var loading sync.WaitGroup
		defer loading.Wait()
		for i, m := range all {
			readEverywhere(all, keys[:30])
			loading.Go(func() { m.found([]string{"slow"}) })
			time.Sleep(time.Second / 2)
			names[i].Store("new")
			m.g.SetOriginID("new")
		}
		o.wantOnlyNew(t, all, keys)

		o.newLoads.Store(0)
		all[0].g.SetOriginID("new")
		stopAll(all[2])
		if readEverywhere(all[:2], keys); o.newLoads.Load() != 0 {
			t.Errorf("%d loads without a change of the origin", o.newLoads.Load())
		}
	})
}

func TestDeployOfAnotherOriginLeavesNoOldValue(t *testing.T) {
	for name, replace := range map[string]func(m, other *machine){
		"a rolling restart": func(m, other *machine) { stopAll(m); m.start(other) },
		"crashes": func(m, other *machine) {
			m.Close()
			time.Sleep(30 * time.Second)
			m.start(other)
		},
		"a group that is made again": func(m, _ *machine) {
			m.g.Close()
			m.g = newGroup(m.s.t, m.Node, "g", m.group)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o, keys := new(namedOrigins), testKeys(30)
				all := s.machines(3, o.fixed("old"))
				for i, m := range all {
					readEverywhere(all, keys)
					m.group = o.fixed("new")
					replace(m, all[(i+1)%len(all)])
					nodetest.WaitAgreed(t, all[0].Node, all[1].Node, all[2].Node)
					time.Sleep(time.Second)
				}
				o.wantOnlyNew(t, all, keys)
			})
		})
	}
}

func TestDeployOfAnotherOriginOnAStaticListLeavesNoOldValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := new(namedOrigins), testKeys(30)
		all := s.machines(2, o.fixed("old"))
		start := onStaticList(all...)
		for i, m := range all {
			time.Sleep(2 * time.Second)
			readEverywhere(all, keys)
			stopAll(m)
			m.group = o.fixed("new")
			start(i)
		}
		time.Sleep(2 * time.Second)
		o.wantOnlyNew(t, all, keys)
	})
}

// The member with the new origin is handed the old values, and stops before the other one has gone.
func TestSnapshotOfAnUnfinishedDeployHasNoOldValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := new(namedOrigins), testKeys(30)
		all := s.machines(2, o.fixed("old"))
		stopAll(all[0])
		all[0].group = o.fixed("new")
		all[0].start(all[1])
		time.Sleep(2 * time.Second)
		readEverywhere(all, keys)
		stopAll(all...)
		all[1].group = o.fixed("new")
		startAll(all...)
		time.Sleep(2 * time.Second)
		o.wantOnlyNew(t, all, keys)
	})
}
