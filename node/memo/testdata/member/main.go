// Command member is a member with two caches, which tests build with any release. Its arguments are
// a directory that has a file for each row, and a seed address. It prints its own address, and then
// one line for each of these commands:
//
//	sum N      the sum of the first N rows
//	remove N   "ok", once row N was removed
//	settled N  "ok", once it is on a ring of N members
//	held N     how many tags of the first N rows it holds as their owner or replica
//
// If LOCAL_ROWS is set, the rows are a Local cache in the releases that have those.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// rowID has a text form, which members without text tags ignore.
type rowID int

func (id rowID) MarshalText() ([]byte, error) { return fmt.Append(nil, "row-", int(id)), nil }

// readRows counts a missing file as 0.
func readRows(_ context.Context, ids []rowID) (map[rowID]int, error) {
	rows := make(map[rowID]int)
	for _, id := range ids {
		text, _ := os.ReadFile(filepath.Join(os.Args[1], strconv.Itoa(int(id))))
		rows[id], _ = strconv.Atoi(string(text))
	}
	return rows, nil
}

func main() {
	ctx := context.Background()
	n := must(node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Secret: []byte("the secret of all releases")}))
	defer n.Close()
	tags := must(memo.NewTags(n, node.GroupConfig{Replicas: 2}))
	cfg := memo.Config[rowID, int]{LoadMany: readRows}
	if local := reflect.ValueOf(&cfg).Elem().FieldByName("Local"); local.IsValid() {
		local.SetBool(os.Getenv("LOCAL_ROWS") != "")
	}
	rows := must(memo.New(tags, "rows", cfg))
	sums := must(memo.New(tags, "sums", memo.Config[int, int]{
		Load: func(ctx context.Context, count int) (sum int, _ error) {
			ids := make([]rowID, count)
			for i := range ids {
				ids[i] = rowID(i)
			}
			found, err := rows.GetMany(ctx, ids)
			for _, row := range found {
				sum += row
			}
			return sum, err
		},
	}))
	if len(os.Args) > 2 {
		must(0, n.Join(ctx, os.Args[2]))
	}
	fmt.Println(n.Self().GossipAddr)
	for {
		var command string
		var number int
		if _, err := fmt.Scan(&command, &number); err != nil {
			return
		}
		switch command {
		case "sum":
			fmt.Println(must(sums.Get(ctx, number)))
		case "remove":
			fmt.Println(must("ok", rows.Remove(ctx, rowID(number))))
		case "settled":
			for !n.Stats().Settled || n.Stats().Members != number {
				time.Sleep(10 * time.Millisecond)
			}
			fmt.Println("ok")
		case "held":
			fmt.Println(countHeld(n, number))
		}
	}
}

func countHeld(n *node.Node, rows int) (count int) {
	tags, _ := n.Group(memo.TagsGroup)
	for id := range rows {
		if held, ok := tags.Held(fmt.Sprint("key rows@", id)); ok && held.From == node.SourceLocal {
			count++
		}
	}
	return count
}
