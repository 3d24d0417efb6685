// Command member is an embedded member for command footprint.
//
// It prints its gossip address, and then waits for a line on standard input. Then it gets random
// rows, idles, prints the CPU time of that in ns, and ends when standard input does.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

var (
	kind     = flag.String("kind", "group", "group, memo or local")
	size     = flag.Int64("size", 0, "of the cache, in bytes")
	tagsSize = flag.Int64("tags", 0, "the size of memo's tags, in bytes")
	turnover = flag.Int("turnover", 0, "how many times its size the member gets")
	idle     = flag.Duration("idle", 0, "how long it idles")
	seed     = flag.String("seed", "", "the gossip address of another member")
)

const (
	rowBytes = 1000
	callers  = 8
	batch    = 32
)

type row struct {
	ID      int
	Name    string
	Tags    []string
	Text    string
	Created time.Time
}

func main() {
	flag.Parse()
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Seeds: strings.Fields(*seed)})
	check(err)
	get := newCache(n)
	fmt.Println(n.Self().GossipAddr)
	input := bufio.NewScanner(os.Stdin)
	input.Scan()

	rows := *turnover * int(*size) / rowBytes
	var all sync.WaitGroup
	for range callers {
		all.Go(func() { getRandom(ctx, get, rows) })
	}
	all.Wait()
	before := cpuTime()
	time.Sleep(*idle)
	fmt.Println(int64(cpuTime() - before))
	input.Scan()
}

// getRandom gets one caller's share of some rows. The cluster has room for a part of them.
func getRandom(ctx context.Context, get func(context.Context, []int) error, rows int) {
	ids := make([]int, batch)
	for range rows / callers / batch {
		for i := range ids {
			ids[i] = rand.N(3 * rows)
		}
		check(get(ctx, ids))
	}
}

func newCache(n *node.Node) (get func(ctx context.Context, ids []int) error) {
	if *kind == "group" {
		return newGroup(n)
	}
	tags, err := memo.NewTags(n, node.GroupConfig{MaxBytes: *tagsSize})
	check(err)
	rows, err := memo.New(tags, "rows", memo.Config[int, row]{
		GroupConfig: node.GroupConfig{MaxBytes: *size, TTL: time.Hour},
		Local:       *kind == "local",
		Load: func(_ context.Context, id int) (row, error) {
			return row{id, strconv.Itoa(id), []string{"tea", "black"}, strings.Repeat("x", rowBytes-100), time.Now()}, nil
		},
	})
	check(err)
	return func(ctx context.Context, ids []int) error {
		_, err := rows.GetMany(ctx, ids)
		return err
	}
}

func newGroup(n *node.Node) (get func(ctx context.Context, ids []int) error) {
	load := func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, rowBytes)}, nil
	}
	rows, err := n.NewGroup("rows", node.GroupConfig{MaxBytes: *size, TTL: time.Hour, Load: load})
	check(err)
	return func(ctx context.Context, ids []int) error {
		keys := make([]string, len(ids))
		for i, id := range ids {
			keys[i] = strconv.Itoa(id)
		}
		_, err := rows.GetMany(ctx, keys)
		return err
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
