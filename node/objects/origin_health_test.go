package objects_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestOnlyRefusalsOfDifferentObjectsAreAProblem(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	g, err := objects.NewGroup(n, "g", objects.Config{
		Stat: func(_ context.Context, key string) (objects.Info, error) {
			if key != "large" {
				return objects.Info{}, objects.ErrRefused
			}
			return objects.Info{Size: 10 * objects.DefaultChunkBytes, Version: "1"}, nil
		},
		Read: func(context.Context, string, string, []byte, int64) error { return objects.ErrRefused },
	})
	if err != nil {
		t.Fatal(err)
	}
	o, err := g.Open(t.Context(), "large")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	for i := range int64(5) {
		_, _ = o.ReadAt(make([]byte, 1), i*objects.DefaultChunkBytes)
	}
	if problems := n.Stats().Problems; len(problems) > 0 {
		t.Errorf("after five chunks of one object, the problems are %+v", problems)
	}
	for i := range 3 {
		_, _ = g.Open(t.Context(), fmt.Sprint(i))
	}
	if problems := n.Stats().Problems; len(problems) != 1 || !problems[0].Critical {
		t.Errorf("after three objects, the problems are %+v, want a critical one", problems)
	}
}
