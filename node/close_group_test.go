package node_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAClosedGroupRefusesEverything(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		keys := testKeys(50)
		wantMany(t, groups[0], keys)
		if err := errors.Join(groups[0].Close(), groups[0].Close()); err != nil {
			t.Fatal(err)
		}
		for what, err := range map[string]error{
			"Get":     second(groups[0].Get(t.Context(), keys[0])),
			"GetMany": second(groups[0].GetMany(t.Context(), keys)),
			"Set":     groups[0].Set(t.Context(), keys[0], node.Value{}),
			"Remove":  groups[0].Remove(t.Context(), keys[0]),
			"Purge":   groups[0].Purge(t.Context()),
		} {
			if !errors.Is(err, node.ErrClosed) {
				t.Errorf("%s: %v, want ErrClosed", what, err)
			}
		}
		if s := groups[0].Stats(); s.Owned.Entries != 0 || s.Hot.Entries != 0 {
			t.Errorf("it still holds %v and %v", s.Owned, s.Hot)
		}
	})
}

func TestTheNextOwnersAnswerForAClosedGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 50)
		wantMany(t, groups[1], keys)
		if err := groups[0].Close(); err != nil {
			t.Fatal(err)
		}
		for _, g := range groups[1:] {
			wantMany(t, g, keys)
			mustGet(t, g, keys[0], keys[0])
		}
		if n := o.calls.Load(); n != int64(2*len(keys)) {
			t.Errorf("%d loads of %d keys, want two of each: before Close and after it", n, len(keys))
		}
		if err := groups[1].Remove(t.Context(), keys...); err != nil {
			t.Errorf("a member without the group keeps others from writing: %v", err)
		}
		again, err := nodes[0].NewGroup("scores", node.GroupConfig{Load: o.load})
		if err != nil {
			t.Fatal(err)
		}
		wantMany(t, again, keys)
	})
}

func TestCloseWaitsForTheLoadsOfTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Second)
		}})
		go wantGet(t, g, "Tom", "Tom")
		synctest.Wait()
		began := time.Now()
		go func() {
			time.Sleep(time.Second / 2)
			if _, err := g.Get(t.Context(), "Jack"); !errors.Is(err, node.ErrClosed) {
				t.Errorf("a load that begins during Close: %v, want ErrClosed", err)
			}
		}()
		if err := g.Close(); err != nil || time.Since(began) != time.Second {
			t.Errorf("Close returned %v after %v, want nil after the load", err, time.Since(began))
		}
		synctest.Wait()
	})
}

func TestAClosedGroupLeavesNoMemoryBehind(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	closed := func() weak.Pointer[node.Group] {
		g, err := n.NewGroup("scores", node.GroupConfig{Load: echo().load})
		if err != nil {
			t.Fatal(err)
		}
		mustGet(t, g, "Tom", "Tom")
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
		return weak.Make(g)
	}()
	waitFor(t, "the group's memory is free", func() bool { runtime.GC(); return closed.Value() == nil })
}
