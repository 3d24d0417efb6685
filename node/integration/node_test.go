package integration_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestANodeThatIsClosedSaysSo(t *testing.T) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	g := newGroup(t, n, "scores", node.GroupConfig{Load: echo().load})
	mustGet(t, g, "Tom", "Tom")
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	ctx := t.Context()
	_, many := g.GetMany(ctx, []string{"Tom", "Jack"})
	_, group := n.NewGroup("other", node.GroupConfig{})
	for what, err := range map[string]error{
		"Get": second(g.Get(ctx, "Tom")), "GetMany": many, "Set": g.Set(ctx, "Tom", node.Value{}), "Remove": g.Remove(ctx, "Tom"),
		"Purge": g.Purge(ctx), "NewGroup": group, "Join": n.Join(ctx, "127.0.0.1:7946"), "SetPeers": n.SetPeers("http://127.0.0.1:1"),
	} {
		if !errors.Is(err, node.ErrClosed) {
			t.Errorf("%s: got %v, want ErrClosed", what, err)
		}
	}
	if err := n.Leave(ctx); err != nil {
		t.Errorf("Leave after Close: %v", err)
	}
	if n.Self().Name == "" || len(n.Members()) != 1 || len(n.Owners("scores", "Tom", 1)) != 1 {
		t.Error("what a closed node knew is gone")
	}
}

func TestCloseEndsGetsThatAreUnderWay(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	started := make(chan struct{}, 1000)
	o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
		started <- struct{}{}
		<-ctx.Done()
		return node.Value{}, ctx.Err()
	}}
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
	var all sync.WaitGroup
	for _, g := range groups {
		for _, key := range testKeys(20) {
			all.Go(func() {
				if v, err := g.Get(t.Context(), key); err == nil {
					t.Errorf("got %q from a loader that never answered", v)
				}
			})
		}
	}
	<-started
	for _, n := range nodes {
		all.Go(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

func TestRestartsInALoopLeaveNothingBehind(t *testing.T) {
	seed := nodetest.Start(t, 1)[0]
	restart := func() {
		n, err := node.New(node.Config{Name: "again", Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		g := newGroup(t, n, "scores", node.GroupConfig{Load: echo().load})
		join(t, n, seed)
		mustGet(t, g, "Tom", "Tom")
		mustLeave(t, n)
	}
	restart()
	descriptors := countDescriptors(t)
	for range 5 {
		restart()
	}
	waitFor(t, "descriptors are back to where they were", func() bool { return countDescriptors(t) <= descriptors })
}

func TestANilContextIsTheBackground(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var none context.Context
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		typed := node.NewTyped(groups[0], node.Codec[string]{
			Marshal:   func(v string) ([]byte, error) { return []byte(v), nil },
			Unmarshal: func(b []byte) (string, error) { return string(b), nil },
		})
		for _, key := range testKeys(10) { // some of each node
			v := node.Value{Data: []byte(key)}
			for what, err := range map[string]error{
				"Get": second(groups[0].Get(none, key)), "Set": groups[0].Set(none, key, v), "Remove": groups[0].Remove(none, key),
				"GetMany": second(groups[0].GetMany(none, testKeys(20))), "Purge": groups[0].Purge(none),
				"Client.Get": second(client.Get(none, "scores", key)), "Client.Set": client.Set(none, "scores", key, v),
				"Client.Remove": client.Remove(none, "scores", key), "Client.Purge": client.Purge(none, "scores"),
				"Client.GetMany": second(client.GetMany(none, "scores", testKeys(20))),
				"Typed.Get":      second(typed.Get(none, key)), "Typed.Set": typed.Set(none, key, key, 0), "Typed.Remove": typed.Remove(none, key),
				"Typed.GetMany": second(typed.GetMany(none, testKeys(20))),
			} {
				if err != nil {
					t.Errorf("%s: %v", what, err)
				}
			}
		}
		if err := nodes[1].Join(none, nodes[0].Self().GossipAddr); err != nil {
			t.Error(err)
		}
		if err := nodes[1].Leave(none); err != nil {
			t.Error(err)
		}
	})
}

func TestClustersInOneProcessShareNothing(t *testing.T) {
	for i, nodes := range [][]*node.Node{nodetest.Start(t, 2), nodetest.Start(t, 2)} {
		want := strconv.Itoa(i)
		load := func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte(want)}, nil }
		for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: load}) {
			mustGet(t, g, "Tom", want)
		}
	}
}
