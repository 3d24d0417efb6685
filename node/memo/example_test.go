package memo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// This example caches a row, and invalidates it after an update.
func Example() {
	ctx := context.Background()
	db := map[int]string{1: "Tom"}

	n, err := node.New(node.Config{}) // a single member; see node.Start for a cluster
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	names, err := memo.New(tags, "names", memo.Config[int, string]{
		GroupConfig: node.GroupConfig{TTL: time.Hour},
		Load: func(_ context.Context, id int) (string, error) {
			fmt.Println("query for", id)
			name, ok := db[id]
			if !ok {
				return "", node.ErrNotFound
			}
			return name, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println(names.Get(ctx, 1)) // a miss
	fmt.Println(names.Get(ctx, 1)) // a hit

	db[1] = "Thomas" // write to the database first, and then invalidate
	if err := names.Remove(ctx, 1); err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.Get(ctx, 1))

	_, err = names.Get(ctx, 2)
	fmt.Println("not found:", errors.Is(err, node.ErrNotFound))
	// Output:
	// query for 1
	// Tom <nil>
	// Tom <nil>
	// query for 1
	// Thomas <nil>
	// query for 2
	// not found: true
}

// A list that is built from cached rows is invalidated with any of them. It cannot depend on a row
// that does not exist yet, so it also has a tag, which the program invalidates after an insert.
func Example_listWithTags() {
	ctx := context.Background()
	players := map[int]string{1: "Tom", 2: "Kim"} // these two maps are the database
	teams := map[string][]int{"red": {1, 2}}

	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	names, err := memo.New(tags, "names", memo.Config[int, string]{
		Load: func(_ context.Context, id int) (string, error) { return players[id], nil },
	})
	if err != nil {
		log.Fatal(err)
	}
	rosters, err := memo.New(tags, "rosters", memo.Config[string, []string]{
		Tags: func(team string) []string { return []string{"team/" + team} },
		Load: func(ctx context.Context, team string) (roster []string, err error) {
			ids := teams[team]
			found, err := names.GetMany(ctx, ids) // passing ctx records the dependencies
			for _, id := range ids {
				roster = append(roster, found[id])
			}
			return roster, err
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(rosters.Get(ctx, "red"))

	players[1] = "Thomas" // after an update, invalidate only the row
	if err := names.Remove(ctx, 1); err != nil {
		log.Fatal(err)
	}
	fmt.Println(rosters.Get(ctx, "red"))

	players[3], teams["red"] = "Sam", []int{1, 2, 3} // after an insert, the list's tag too
	if err := errors.Join(names.Remove(ctx, 3), tags.Remove(ctx, "team/red")); err != nil {
		log.Fatal(err)
	}
	fmt.Println(rosters.Get(ctx, "red"))
	// Output:
	// [Tom Kim] <nil>
	// [Thomas Kim] <nil>
	// [Thomas Kim Sam] <nil>
}

// With LoadMany, each owner loads all the missing keys of a GetMany in one query.
func ExampleCache_GetMany() {
	ctx := context.Background()
	db := map[int]string{1: "Tom", 2: "Kim", 3: "Sam"}

	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	names, err := memo.New(tags, "names", memo.Config[int, string]{
		LoadMany: func(_ context.Context, ids []int) (map[int]string, error) {
			fmt.Println("query for", slices.Sorted(slices.Values(ids)))
			found := make(map[int]string)
			for _, id := range ids {
				if name, ok := db[id]; ok {
					found[id] = name // an ID that is left out is not found
				}
			}
			return found, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println(names.GetMany(ctx, []int{1, 2}))
	fmt.Println(names.GetMany(ctx, []int{1, 2, 3, 4}))
	// Output:
	// query for [1 2]
	// map[1:Tom 2:Kim] <nil>
	// query for [3 4]
	// map[1:Tom 2:Kim 3:Sam] <nil>
}

// Gets inside a transaction bypass the cache. The transaction sees its own writes, and other
// callers do not see them until the program has committed and invalidated.
func ExampleTags_SetBypass() {
	type txKey struct{}            // in a real program, the context key of a *sql.Tx
	type table = map[string]int    // a transaction is a private copy of the table
	committed := table{"Tom": 630} // the database
	ctx := context.Background()

	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	tags.SetBypass(func(ctx context.Context) bool { return ctx.Value(txKey{}) != nil })
	scores, err := memo.New(tags, "scores", memo.Config[string, int]{
		Load: func(ctx context.Context, name string) (int, error) {
			if tx, ok := ctx.Value(txKey{}).(table); ok {
				return tx[name], nil
			}
			return committed[name], nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	show := func(ctx context.Context, label string) {
		score, err := scores.Get(ctx, "Tom")
		fmt.Println(label, score, err)
	}

	tx := maps.Clone(committed) // BEGIN
	tx["Tom"] = 633             // UPDATE
	show(context.WithValue(ctx, txKey{}, tx), "in the transaction:")
	show(ctx, "outside:")

	committed = tx // COMMIT
	if err := scores.Remove(ctx, "Tom"); err != nil {
		log.Fatal(err)
	}
	show(ctx, "after the commit:")
	// Output:
	// in the transaction: 633 <nil>
	// outside: 630 <nil>
	// after the commit: 633 <nil>
}

// A post's byline depends on its author, whose ID is known only after the first query.
func ExampleDepend() {
	ctx := context.Background()
	authorOfPost := map[int]int{100: 7} // these two maps are the database
	authors := map[int]string{7: "Tom"}

	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		log.Fatal(err)
	}
	bylines, err := memo.New(tags, "bylines", memo.Config[int, string]{
		Load: func(ctx context.Context, post int) (string, error) {
			id := authorOfPost[post]
			// Add the tag before reading the data that it covers.
			if err := memo.Depend(ctx, fmt.Sprint("author/", id)); err != nil {
				return "", err
			}
			return "by " + authors[id], nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(bylines.Get(ctx, 100))

	authors[7] = "Thomas"
	if err := tags.Remove(ctx, "author/7"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(bylines.Get(ctx, 100))
	// Output:
	// by Tom <nil>
	// by Thomas <nil>
}

// This example passes the query with each call.
func ExampleCache_GetOrLoad() {
	ctx := context.Background()
	db := map[int]string{1: "Tom"}

	tags, err := memo.Start(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer tags.Leave()
	names, err := memo.New(tags, "names", memo.Config[int, string]{})
	if err != nil {
		log.Panic(err)
	}

	for _, id := range []int{1, 1} {
		fmt.Println(names.GetOrLoad(ctx, id, func(context.Context) (string, error) {
			fmt.Println("query for", id)
			return db[id], nil
		}))
	}
	// Output:
	// query for 1
	// Tom <nil>
	// Tom <nil>
}
