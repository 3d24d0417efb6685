package integration_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestPeerGetsWithLoadAreCountedSeparately(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
			if key[len(key)-1] == '1' {
				return node.Value{}, errors.New("boom")
			}
			return node.Value{Data: []byte(key)}, nil
		}}
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})[0]
		keys := ownedBy(nodes[1], "scores", 100)
		for range 3 {
			for _, key := range keys[:50] {
				_, _ = g.Get(t.Context(), key)
			}
			_, _ = g.GetMany(t.Context(), keys[50:])
		}
		failing := 0
		for _, key := range keys {
			if key[len(key)-1] == '1' {
				failing++
			}
		}
		stats, answered := g.Stats(), uint64(300-3*failing)
		wantFailedGets(t, g, failures{node.FailureOrigin: uint64(3 * failing)})
		if gets, loads := stats.Gets[node.SourcePeer], int(stats.PeerLoads); gets != answered || loads != 100-failing {
			t.Errorf("%d of %d Gets from a peer needed a load; want %d of %d", loads, gets, 100-failing, answered)
		}
		if timed := stats.GetSeconds[node.SourcePeer].Count; timed != answered {
			t.Errorf("%d of %d Gets from a peer were timed", timed, answered)
		}
	})
}

func TestHotKeysCountGetsFromEverySource(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1})[0]
		here, there := ownedBy(nodes[0], "scores", 50), ownedBy(nodes[1], "scores", 50)
		for range 1000 {
			mustGet(t, g, here[0], here[0])
			if _, err := g.GetMany(t.Context(), there[:2]); err != nil {
				t.Fatal(err)
			}
			mustGet(t, g, there[0], there[0])
		}
		for i := range here { // others are requested once
			mustGet(t, g, here[i], here[i])
			mustGet(t, g, there[i], there[i])
		}
		top, _ := hook.Of(nodes[0]).MostRequested(3)
		if len(top) != 3 || top[0].Key != there[0] {
			t.Fatalf("most requested: %+v; want %s, then %s and %s", top, there[0], here[0], there[1])
		}
		for i, want := range []uint64{2000, 1000, 1000} {
			if got := top[i].Gets; top[i].Group != "scores" || got < want/2 || got > want*2 {
				t.Errorf("%+v; want about %d Gets in scores", top[i], want)
			}
		}
		if theirs, _ := hook.Of(nodes[1]).MostRequested(3); len(theirs) > 0 {
			t.Errorf("the peer counts %+v, although nobody has asked it", theirs)
		}
	})
}

func TestHotKeysRequestedTogetherCountAlike(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const keys, times = 8, 5000
		nodes := s.start(2)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1})[0]
		there := ownedBy(nodes[1], "scores", keys)
		for range times {
			if _, err := g.GetMany(t.Context(), there); err != nil {
				t.Fatal(err)
			}
		}
		top, _ := hook.Of(nodes[0]).MostRequested(2 * keys)
		if len(top) != keys {
			t.Errorf("%d keys were counted, want %d", len(top), keys)
		}
		for _, k := range top {
			if k.Gets < times/2 || k.Gets > times*2 {
				t.Errorf("%s was requested %d times instead of %d", k.Key, k.Gets, times)
			}
		}
	})
}

func TestTheLargestValuesOfAllGroupsAreKnown(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.node("")
		for i, name := range []string{"a", "b"} {
			g := newGroup(t, n, name, node.GroupConfig{})
			for size := range 20 {
				mustSet(t, g, testKeys(20)[size], string(make([]byte, 2*size+i)))
			}
		}
		got := hook.Of(n).Largest(3)
		want := []hook.KeySize{
			{Group: "b", Key: "user:000019", Bytes: 39, Secret: true},
			{Group: "a", Key: "user:000019", Bytes: 38, Secret: true},
			{Group: "b", Key: "user:000018", Bytes: 37, Secret: true},
		}
		for i := range want {
			if len(got) != len(want) || got[i] != want[i] {
				t.Fatalf("largest: %+v, want %+v", got, want)
			}
		}
	})
}

func TestSamplingCoversEveryGetAtLowRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, node.Config{})
		g := newGroup(t, n, "scores", node.GroupConfig{Load: echo().load})
		for range 200_000 { // no time passes meanwhile
			mustGet(t, g, "frequent", "frequent")
		}
		time.Sleep(30 * time.Second)
		for range 37 {
			mustGet(t, g, "rare", "rare")
		}
		timed := g.Stats().GetSeconds[node.SourceLocal].Count
		if timed < 190_000 || timed > 210_000 {
			t.Errorf("%d of 200,000 hits were timed, or stood for", timed)
		}
		top, _ := hook.Of(n).MostRequested(10)
		if len(top) != 2 || top[0].Gets < 190_000 || top[0].Gets > 210_000 || top[1] != (hook.KeyGets{Group: "scores", Key: "rare", Gets: 37}) {
			t.Errorf("%+v; want about 200,000 Gets of frequent, and 37 of rare", top)
		}
	})
}

type failures = map[node.FailureCause]uint64

func wantFailedGets(t *testing.T, g *node.Group, want failures) {
	t.Helper()
	if got := g.Stats().FailedGets; !maps.Equal(got, want) {
		t.Errorf("the failed Gets are %v, want %v", got, want)
	}
}

func wantAnsweredGets(t *testing.T, g *node.Group, want uint64) {
	t.Helper()
	var got uint64
	s := g.Stats()
	for _, n := range s.Gets {
		got += n
	}
	if got != want {
		t.Errorf("the Gets are %v, want %d in all", s.Gets, want)
	}
}

// loadAsNamed behaves as the key says.
func loadAsNamed(ctx context.Context, key string) (node.Value, error) {
	switch key {
	case "failing":
		return node.Value{}, errors.New("boom")
	case "hanging":
		<-ctx.Done()
		return node.Value{}, ctx.Err()
	case "overloaded":
		return node.Value{}, node.ErrOverloaded
	case "large":
		return node.Value{Data: make([]byte, 101)}, nil
	case "absent":
		return node.Value{}, node.ErrNotFound
	}
	return node.Value{Data: []byte(key)}, nil
}

func TestFailedGetsCountOnceByCauseAndAreNoHitsOrMisses(t *testing.T) {
	for name, get := range map[string]func(context.Context, *node.Group, string){
		"Get":     func(ctx context.Context, g *node.Group, key string) { g.Get(ctx, key) },
		"GetItem": func(ctx context.Context, g *node.Group, key string) { g.GetItem(ctx, key) },
		"GetMany": func(ctx context.Context, g *node.Group, key string) { g.GetMany(ctx, []string{key}) },
		"Typed.Get": func(ctx context.Context, g *node.Group, key string) {
			node.NewTyped(g, node.JSON[int]()).Get(ctx, key)
		},
		"Typed.GetMany": func(ctx context.Context, g *node.Group, key string) {
			node.NewTyped(g, node.JSON[int]()).GetMany(ctx, []string{key})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := single(t, node.GroupConfig{Load: loadAsNamed, MaxKeyBytes: 20, MaxValueBytes: 100})
				for _, key := range []string{"1", "1", "absent", "failing", "hanging", "overloaded", "large", strings.Repeat("k", 21)} {
					get(t.Context(), g, key)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				get(ctx, g, "hanging")
				wantFailedGets(t, g, failures{
					node.FailureOrigin: 2, node.FailureOverloaded: 1, node.FailureTooLarge: 2, node.FailureCanceled: 1,
				})
				wantAnsweredGets(t, g, 3)
				if s := g.Stats(); s.Gets[node.SourceLocal] != 1 || s.GetSeconds[node.SourceLocal].Count != 1 {
					t.Errorf("the Gets are %v, and %d hits were timed; want one hit", s.Gets, s.GetSeconds[node.SourceLocal].Count)
				}
			})
		})
	}
}

func TestFailedGetsOfClientsAreCounted(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadAsNamed, MaxKeyBytes: 20})[0]
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		for _, key := range []string{"1", "absent", "failing", strings.Repeat("k", 21)} {
			client.Get(t.Context(), "scores", key)
		}
		wantFailedGets(t, g, failures{node.FailureOrigin: 1, node.FailureTooLarge: 1})
		wantAnsweredGets(t, g, 2)
	})
}

func TestFailedGetsIncludeValuesThatCannotBeDecoded(t *testing.T) {
	for name, test := range map[string]struct {
		load             node.Loader
		failed, answered uint64
	}{
		"no origin":             {nil, 2, 0},
		"the origin is as bad":  {func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("x")}, nil }, 2, 0},
		"the origin repairs it": {loadAsNamed, 0, 2},
	} {
		t.Run(name, func(t *testing.T) {
			g := single(t, node.GroupConfig{Load: test.load})
			mustSet(t, g, "1", "no number")
			mustSet(t, g, "2", "no number")
			numbers := node.NewTyped(g, node.JSON[int]())
			numbers.Get(t.Context(), "1")
			numbers.GetMany(t.Context(), []string{"2"})
			if s := g.Stats(); s.FailedGets[node.FailureOther] != test.failed || s.Gets[node.SourceLocal] != 0 {
				t.Errorf("the Gets are %v, and the failed ones %v", s.Gets, s.FailedGets)
			}
			wantAnsweredGets(t, g, test.answered)
		})
	}
}

func TestTypedHitsAllocateOnlyTheCodecsInput(t *testing.T) {
	lengths := node.NewTyped(single(t, node.GroupConfig{Load: loadAsNamed}), node.Codec[int]{
		Unmarshal: func(data []byte) (int, error) { return len(data), nil },
	})
	ctx := t.Context()
	if allocs := testing.AllocsPerRun(1000, func() { lengths.Get(ctx, "1") }); allocs > 1 {
		t.Errorf("a hit makes %v allocations", allocs)
	}
}

func TestOriginErrorHasItsPrefixOnce(t *testing.T) {
	inner := single(t, node.GroupConfig{Load: loadAsNamed})
	_, err := single(t, node.GroupConfig{Load: inner.Get}).Get(t.Context(), "failing")
	if err == nil || err.Error() != "origin: boom" {
		t.Errorf("got %v", err)
	}
}
