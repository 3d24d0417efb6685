// Command paths records the coverage counters of single calls on three healthy members, in the
// folders get and set of the current directory. See scripts/paths.sh.
package main

import (
	"context"
	"log"
	"os"
	"runtime/coverage"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The members' background work is counted too, so scripts/paths.sh keeps only what all samples
// have executed.
const samples = 10

func main() {
	ctx := context.Background()
	caller, group := start(ctx)
	owner, _ := start(ctx, caller.Self().GossipAddr)
	_, borrower := start(ctx, caller.Self().GossipAddr)
	time.Sleep(45 * time.Second) // a new owner asks former holders for a while

	for i, sample := 0, 0; sample < samples; i++ {
		key := strconv.Itoa(i)
		if caller.Owners("g", key, 1)[0].Name != owner.Self().Name {
			continue
		}
		sample++
		record("get/"+key, func() error {
			_, err := group.Get(ctx, key)
			return err
		})
		for _, held := borrower.Held(key); !held; _, held = borrower.Held(key) {
			_, err := borrower.Get(ctx, key)
			check(err)
		}
		record("set/"+key, func() error { return group.Set(ctx, key, node.Value{Data: []byte("new")}) })
	}
}

func start(ctx context.Context, seeds ...string) (*node.Node, *node.Group) {
	n, err := node.Start(ctx, node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Seeds: seeds})
	check(err)
	g, err := n.NewGroup("g", node.GroupConfig{
		TTL:  time.Hour,
		Load: func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("old")}, nil },
	})
	check(err)
	return n, g
}

func record(dir string, call func() error) {
	check(os.MkdirAll(dir, 0o755))
	check(coverage.ClearCounters())
	check(call())
	check(coverage.WriteCountersDir(dir))
	check(coverage.WriteMetaDir(dir))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
