package node_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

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

func TestTypedHitsAllocateNothingBesidesTheCodec(t *testing.T) {
	lengths := node.NewTyped(single(t, node.GroupConfig{Load: loadAsNamed}), node.Codec[int]{
		Unmarshal: func(data []byte) (int, error) { return len(data), nil },
	})
	ctx := t.Context()
	if allocs := testing.AllocsPerRun(1000, func() { lengths.Get(ctx, "1") }); allocs > 0 {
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
