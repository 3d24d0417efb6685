package node_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func BenchmarkGetHit(b *testing.B) {
	g := single(b, node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, 100)}, nil
	}})
	keys := make([]string, 1<<12)
	for i := range keys {
		keys[i] = "user:" + strconv.Itoa(i)
	}
	ctx := context.Background()
	get := func(i int) {
		if _, err := g.GetString(ctx, keys[i%len(keys)]); err != nil {
			b.Error(err)
		}
	}
	for i := range keys {
		get(i)
	}
	b.Run("callers=1", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			get(i)
		}
	})
	b.Run("callers=2", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for i := 0; pb.Next(); i++ {
				get(i)
			}
		})
	})
}

// BenchmarkCopy shows the cost of the copy that Get makes of a hit, and GetString does not.
func BenchmarkCopy(b *testing.B) {
	g := single(b, node.GroupConfig{})
	ctx := context.Background()
	for _, bytes := range []int{100, 10_000, 1_000_000} {
		key := strconv.Itoa(bytes)
		if err := g.Set(ctx, key, node.Value{Data: make([]byte, bytes)}); err != nil {
			b.Fatal(err)
		}
		b.Run("bytes="+key+"/read=Get", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := g.Get(ctx, key); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run("bytes="+key+"/read=GetString", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := g.GetString(ctx, key); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkGetManyHit gets 100 keys at once that the node holds. There are so many keys that most
// are not in the processor's cache.
func BenchmarkGetManyHit(b *testing.B) {
	g := single(b, node.GroupConfig{MaxBytes: 1 << 30, Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, 100)}, nil
	}})
	const atOnce = 100
	keys := make([]string, 5000*atOnce)
	for i := range keys {
		keys[i] = fmt.Sprintf("user:%06d", i)
	}
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	get := func(i int) {
		at := i * atOnce % len(keys)
		if found, err := g.GetMany(b.Context(), keys[at:at+atOnce]); err != nil || len(found) != atOnce {
			b.Fatalf("found %d of %d keys, %v", len(found), atOnce, err)
		}
	}
	for i := range len(keys) / atOnce {
		get(i)
	}
	for i := 0; b.Loop(); i++ {
		get(i)
	}
}

// BenchmarkGetFromPeer gets keys that another node holds, and keeps no copies. Both nodes share the
// cores.
func BenchmarkGetFromPeer(b *testing.B) {
	nodes := nodetest.Start(b, 2)
	groups := nodetest.Group(b, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, 100)}, nil
	}})
	keys := ownedBy(nodes[1], "scores", 1<<10)
	for _, callers := range []int{2, 64, 256} {
		b.Run("callers="+strconv.Itoa(callers), func(b *testing.B) {
			b.ReportAllocs()
			b.SetParallelism(max(1, callers/runtime.GOMAXPROCS(0)))
			b.RunParallel(func(pb *testing.PB) {
				// Callers that get the same key at the same time would share a flight.
				for i := rand.IntN(len(keys)); pb.Next(); i++ {
					if _, err := groups[0].Get(context.Background(), keys[i%len(keys)]); err != nil {
						b.Error(err)
					}
				}
			})
		})
	}
}

// BenchmarkGetManyFromPeer gets 100 keys at once that another node holds, and others each time.
func BenchmarkGetManyFromPeer(b *testing.B) {
	nodes := nodetest.Start(b, 2)
	groups := nodetest.Group(b, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, 100)}, nil
	}})
	const many = 100
	batches := slices.Collect(slices.Chunk(ownedBy(nodes[1], "scores", 320*many), many))
	get := func(i int) {
		if found, err := groups[0].GetMany(context.Background(), batches[i%len(batches)]); err != nil || len(found) != many {
			b.Fatal(len(found), err)
		}
	}
	for i := range batches {
		get(i)
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		get(i)
	}
}

// BenchmarkUpdate changes keys of this node and of another one, beside an ordinary Set.
func BenchmarkUpdate(b *testing.B) {
	for _, members := range []int{1, 2} {
		nodes := nodetest.Start(b, members)
		g := nodetest.Group(b, nodes, "scores", node.GroupConfig{})[0]
		keys, value := ownedBy(nodes[members-1], "scores", 1<<10), make([]byte, 100)
		for name, change := range map[string]func(key string) error{
			"Set": func(key string) error { return g.Set(context.Background(), key, node.Value{Data: value}) },
			"Put": func(key string) error {
				return second(g.Update(context.Background(), key, node.Update{Op: node.Put, Data: value, Flags: 1}))
			},
		} {
			b.Run(name+"/members="+strconv.Itoa(members), func(b *testing.B) {
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if err := change(keys[i%len(keys)]); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkSetAtPeer sets a key that another node owns, and that nobody has read. scripts/locks.sh
// counts its locks.
func BenchmarkSetAtPeer(b *testing.B) {
	nodes := nodetest.Start(b, 2)
	g := nodetest.Group(b, nodes, "scores", node.GroupConfig{})[0]
	key, value := ownedBy(nodes[1], "scores", 1)[0], node.Value{Data: make([]byte, 100)}
	b.ReportAllocs()
	for b.Loop() {
		if err := g.Set(context.Background(), key, value); err != nil {
			b.Fatal(err)
		}
	}
}
