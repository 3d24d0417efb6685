// Command paths records the coverage counters of single calls on three healthy members, in the
// folders get, set and reload of the current directory. See scripts/paths.sh.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"runtime/coverage"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// The members' background work is counted too, so scripts/paths.sh keeps only what all samples
// have executed.
const samples = 10

func main() {
	ctx := context.Background()
	caller, group := start(ctx)
	owner, _ := start(ctx, caller.Self().GossipAddr)
	third, borrower := start(ctx, caller.Self().GossipAddr)
	shops := []shop{newShop(caller), newShop(owner), newShop(third)}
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
		for _, held := hook.Of(borrower).Held(key); !held; _, held = hook.Of(borrower).Held(key) {
			_, err := borrower.Get(ctx, key)
			check(err)
		}
		record("set/"+key, func() error { return group.Set(ctx, key, node.Value{Data: []byte("new")}) })
	}
	recordReloads(ctx, shops)
}

// shop has pages, each of which shows the list with its number. A list has listLength rows.
type shop struct {
	*node.Node
	rows, lists, pages *memo.Cache[int, int]
}

const listLength = 5

func newShop(n *node.Node) shop {
	s := shop{Node: n}
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	check(err)
	newCache := func(name string, load func(context.Context, int) (int, error)) *memo.Cache[int, int] {
		c, err := memo.New(tags, name, memo.Config[int, int]{GroupConfig: node.GroupConfig{TTL: time.Hour}, Load: load})
		check(err)
		return c
	}
	s.rows = newCache("rows", func(_ context.Context, id int) (int, error) { return id, nil })
	s.lists = newCache("lists", func(ctx context.Context, id int) (int, error) {
		var ids []int
		for i := range listLength {
			ids = append(ids, id*listLength+i)
		}
		rows, err := s.rows.GetMany(ctx, ids)
		return len(rows), err
	})
	s.pages = newCache("pages", s.lists.Get)
	return s
}

// recordReloads records the invalidation of a row, and then a Get of its page on each member. The
// page, its list and that row have different owners, and have been reloaded before.
func recordReloads(ctx context.Context, shops []shop) {
	owns := func(member int, cache string, id int) bool {
		return shops[0].Owners(cache, strconv.Itoa(id), 1)[0].Name == shops[member].Self().Name
	}
	for id, sample := 1, 0; sample < samples; id++ {
		if !owns(0, "pages", id) || !owns(1, "lists", id) || !owns(2, "rows", id*listLength) {
			continue
		}
		sample++
		reload := func() error {
			check(shops[1].rows.Remove(ctx, id*listLength))
			for _, s := range shops {
				if _, err := s.pages.Get(ctx, id); err != nil {
					return err
				}
			}
			return nil
		}
		check(reload())
		check(reload())
		record(fmt.Sprint("reload/", id), reload)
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
