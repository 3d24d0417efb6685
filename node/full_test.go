package node_test

import (
	"bytes"
	"context"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

const (
	fullBytes    = 512 << 10
	pageBytes    = 1000
	fullCapacity = fullBytes / pageBytes
)

// pages is a group in which each key can be loaded.
var pages = node.GroupConfig{
	MaxBytes: fullBytes, HotTTL: -1,
	Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, pageBytes)}, nil
	},
}

// crawler loops over one and a half times as many keys as a group holds.
type crawler struct{ next int }

func (c *crawler) crawl(t *testing.T, g *node.Group, gets int) {
	t.Helper()
	for range gets {
		c.next++
		if _, err := g.Get(t.Context(), "page"+strconv.Itoa(c.next%(fullCapacity*3/2))); err != nil {
			t.Fatal(err)
		}
	}
}

func wantHeld(t *testing.T, keys []string, groups ...*node.Group) {
	t.Helper()
	for i, g := range groups {
		for _, key := range keys {
			if _, ok := g.Held(key); !ok {
				t.Fatalf("member %d has evicted %q", i, key)
			}
		}
	}
}

func TestAFullGroupKeepsWhatWasWrittenOnAllReplicas(t *testing.T) {
	session := bytes.Repeat([]byte("s"), pageBytes)
	for name, write := range map[string]func(context.Context, *node.Group, string) error{
		"Set": func(ctx context.Context, g *node.Group, key string) error {
			return g.Set(ctx, key, node.Value{Data: session})
		},
		"Update": func(ctx context.Context, g *node.Group, key string) error {
			return second(g.Update(ctx, key, node.Update{Op: node.Add, Data: session}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				cfg := pages
				cfg.Replicas = 2
				groups := nodetest.Group(t, s.start(2), "pages", cfg)
				var c crawler
				c.crawl(t, groups[0], 10*fullCapacity)
				keys := testKeys(fullCapacity / 4)
				for _, key := range keys {
					if err := write(t.Context(), groups[0], key); err != nil {
						t.Fatal(err)
					}
				}
				c.crawl(t, groups[0], fullCapacity/20)
				wantHeld(t, keys, groups...)
			})
		})
	}
}

func TestAFullGroupKeepsWrittenValuesThatWereHandedOver(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "pages", pages)
		for _, key := range ownedBy(nodes[0], "pages", 4*fullCapacity) {
			for range 4 {
				if _, err := groups[0].Get(t.Context(), key); err != nil {
					t.Fatal(err)
				}
			}
		}
		keys := ownedBy(nodes[1], "pages", fullCapacity/4)
		for _, key := range keys {
			mustSet(t, groups[1], key, string(make([]byte, pageBytes)))
		}
		if err := nodes[1].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantHeld(t, keys, groups[0])
	})
}
