package node_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// A read-through cache: Get loads a key on a miss, and Remove invalidates it after the origin has
// changed.
func Example() {
	ctx := context.Background()
	var db sync.Map // the origin, normally a database
	db.Store("Tom", "630")

	n, err := node.New(node.Config{}) // standalone; see Start for a cluster
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	scores, err := n.NewGroup("scores", node.GroupConfig{
		MaxBytes: 64 << 20,
		TTL:      time.Hour,
		Load: func(_ context.Context, key string) (node.Value, error) {
			fmt.Println("loading", key)
			score, ok := db.Load(key)
			if !ok {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{Data: []byte(score.(string))}, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println(scores.Get(ctx, "Tom")) // a miss
	fmt.Println(scores.Get(ctx, "Tom")) // a hit

	db.Store("Tom", "633") // change the origin first, then invalidate
	if err := scores.Remove(ctx, "Tom"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(scores.Get(ctx, "Tom"))
	// Output:
	// loading Tom
	// 630 <nil>
	// 630 <nil>
	// loading Tom
	// 633 <nil>
}

// Two members form a cluster and share a cache. When one leaves gracefully, it hands off its
// entries, so the origin sees no further loads. Normally each member is a separate process.
func ExampleStart() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var loads atomic.Int32
	start := func(seeds ...string) (*node.Node, *node.Group) {
		n, err := node.Start(ctx, node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Seeds: seeds})
		if err != nil {
			log.Fatal(err)
		}
		users, err := n.NewGroup("users", node.GroupConfig{
			Load: func(_ context.Context, id string) (node.Value, error) {
				loads.Add(1)
				return node.Value{Data: []byte("user " + id)}, nil
			},
		})
		if err != nil {
			log.Fatal(err)
		}
		return n, users
	}
	readAll := func(users *node.Group) {
		for id := range 100 {
			if _, err := users.Get(ctx, fmt.Sprint(id)); err != nil {
				log.Fatal(err)
			}
		}
	}

	a, usersOnA := start()
	defer a.Close()
	b, usersOnB := start(a.Self().GossipAddr)
	defer b.Close()
	// A member can serve at once. This wait only makes the number of loads exact.
	for !a.Stats().Settled || !b.Stats().Settled || a.Stats().RingHash != b.Stats().RingHash {
		time.Sleep(10 * time.Millisecond)
	}

	readAll(usersOnA)
	fmt.Println("members:", len(a.Members()), "loads:", loads.Load())

	if err := a.Leave(ctx); err != nil {
		log.Fatal(err)
	}
	readAll(usersOnB)
	fmt.Println("after Leave, loads:", loads.Load())
	// Output:
	// members: 2 loads: 100
	// after Leave, loads: 100
}

// A Loader can give each value its own TTL, and reports a missing key with ErrNotFound.
func ExampleGroup_Get() {
	n, err := node.New(node.Config{}) // standalone: it opens no port
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	scores, err := n.NewGroup("scores", node.GroupConfig{
		NegativeTTL: time.Second,
		Load: func(_ context.Context, key string) (node.Value, error) {
			if key != "Tom" {
				return node.Value{}, fmt.Errorf("no player %q: %w", key, node.ErrNotFound)
			}
			return node.Value{Data: []byte("630"), TTL: time.Hour}, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	v, err := scores.Get(context.Background(), "Tom")
	fmt.Println(v, err, v.TTL > 59*time.Minute)
	_, err = scores.Get(context.Background(), "Nobody")
	fmt.Println(errors.Is(err, node.ErrNotFound))
	// Output:
	// 630 <nil> true
	// true
}

// Concurrent Gets of a key share one load, which protects the origin from a cache stampede. In a
// cluster, callers on all members share it.
func ExampleGroup_Get_singleflight() {
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	var loads atomic.Int32
	reports, err := n.NewGroup("reports", node.GroupConfig{
		Load: func(context.Context, string) (node.Value, error) {
			loads.Add(1)
			time.Sleep(10 * time.Millisecond) // a slow query
			return node.Value{Data: []byte("report")}, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	var callers sync.WaitGroup
	for range 100 {
		callers.Go(func() {
			if _, err := reports.Get(context.Background(), "daily"); err != nil {
				log.Fatal(err)
			}
		})
	}
	callers.Wait()
	fmt.Println("loads:", loads.Load())
	// Output: loads: 1
}

// With StaleIfError, an expired value is served while the origin is down. An invalidated value is
// not.
func ExampleGroup_Get_staleIfError() {
	ctx := context.Background()
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	var down atomic.Bool
	rates, err := n.NewGroup("rates", node.GroupConfig{
		TTL:          10 * time.Millisecond,
		StaleIfError: time.Hour,
		Load: func(context.Context, string) (node.Value, error) {
			if down.Load() {
				return node.Value{}, errors.New("the database is down")
			}
			return node.Value{Data: []byte("1.08")}, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(rates.Get(ctx, "EUR"))

	down.Store(true)
	time.Sleep(20 * time.Millisecond) // the value expires
	fmt.Println(rates.Get(ctx, "EUR"))
	fmt.Println("served stale:", rates.Stats().Gets[node.SourceStale])

	if err := rates.Remove(ctx, "EUR"); err != nil {
		log.Fatal(err)
	}
	_, err = rates.Get(ctx, "EUR")
	fmt.Println(err)
	// Output:
	// 1.08 <nil>
	// 1.08 <nil>
	// served stale: 1
	// origin: the database is down
}

// With LoadMany, the keys that miss are loaded in one call, such as one SQL query.
func ExampleGroup_GetMany() {
	ctx := context.Background()
	db := map[string]string{"Tom": "630", "Jack": "589", "Sam": "567"}
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	scores, err := n.NewGroup("scores", node.GroupConfig{
		LoadMany: func(_ context.Context, keys []string) (map[string]node.Value, error) {
			slices.Sort(keys)
			fmt.Println("loading", keys)
			found := make(map[string]node.Value)
			for _, key := range keys {
				if score, ok := db[key]; ok {
					found[key] = node.Value{Data: []byte(score)}
				}
			}
			return found, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println(scores.GetMany(ctx, []string{"Tom", "Jack"}))
	fmt.Println(scores.GetMany(ctx, []string{"Tom", "Sam", "Nobody"})) // a missing key is no error
	// Output:
	// loading [Jack Tom]
	// map[Jack:589 Tom:630] <nil>
	// loading [Nobody Sam]
	// map[Sam:567 Tom:630] <nil>
}

// A group without a Loader holds only what is written to it.
func ExampleGroup_Set() {
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	g, err := n.NewGroup("pages", node.GroupConfig{})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	fmt.Println(g.Set(ctx, "/index.html", node.Value{Data: []byte("<h1>")}))
	fmt.Println(g.Get(ctx, "/index.html"))
	fmt.Println(g.Remove(ctx, "/index.html"))
	_, err = g.Get(ctx, "/index.html")
	fmt.Println(err)
	// Output:
	// <nil>
	// <h1> <nil>
	// <nil>
	// not found
}

// An atomic counter that is created on first use and expires after a minute.
func ExampleGroup_Update() {
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	requests, err := n.NewGroup("requests", node.GroupConfig{})
	if err != nil {
		log.Fatal(err)
	}

	count := node.Update{Op: node.Increment, Delta: 1, Create: true, Initial: 1, TTL: time.Minute}
	for range 3 {
		item, err := requests.Update(context.Background(), "user:42", count)
		fmt.Println(string(item.Data), err)
	}
	// Output:
	// 1 <nil>
	// 2 <nil>
	// 3 <nil>
}

// An update with a CAS number fails if the key was written after that number was read.
func ExampleGroup_Update_compareAndSwap() {
	ctx := context.Background()
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	carts, err := n.NewGroup("carts", node.GroupConfig{})
	if err != nil {
		log.Fatal(err)
	}
	if err := carts.Set(ctx, "42", node.Value{Data: []byte("tea")}); err != nil {
		log.Fatal(err)
	}

	read, err := carts.GetItem(ctx, "42")
	if err != nil {
		log.Fatal(err)
	}
	for _, cart := range []string{"tea,milk", "tea,sugar"} {
		swap := node.Update{Op: node.Put, Data: []byte(cart), CAS: read.CAS}
		_, err := carts.Update(ctx, "42", swap)
		fmt.Println(cart, "conflict:", errors.Is(err, node.ErrConflict))
	}
	fmt.Println(carts.Get(ctx, "42"))
	// Output:
	// tea,milk conflict: false
	// tea,sugar conflict: true
	// tea,milk <nil>
}

// A Client uses the cache from a process that is not a member.
func ExampleClient() {
	ctx := context.Background()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0"}) // normally in another process
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	if _, err := n.NewGroup("sessions", node.GroupConfig{}); err != nil {
		log.Fatal(err)
	}

	client, err := node.NewClient(node.ClientConfig{Server: n.Self().HTTPAddr})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	session := node.Value{Data: []byte("Tom"), TTL: time.Hour}
	if err := client.Set(ctx, "sessions", "f3a9", session); err != nil {
		log.Fatal(err)
	}
	fmt.Println(client.Get(ctx, "sessions", "f3a9"))
	// Output: Tom <nil>
}

func ExampleTyped() {
	type player struct{ Points int }
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	players, err := node.NewTypedGroup(n, "players", node.GroupConfig{}, node.JSON[player](), node.TypedOrigin[player]{
		Load: func(context.Context, string) (player, time.Duration, error) { return player{Points: 630}, 0, nil },
	})
	if err != nil {
		log.Fatal(err)
	}
	tom, err := players.Get(context.Background(), "Tom")
	fmt.Println(tom.Points, err)
	// Output: 630 <nil>
}

// A program reports its own problem. The metrics, the admin dashboard and "p2pcache members" show
// it for as long as the function appends it.
func ExampleAddStats() {
	n, err := node.New(node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	var feedIsDown atomic.Bool // set by the consumer of a change feed
	remove := node.AddStats(n, func(s *node.Stats) {
		if !feedIsDown.Load() {
			return
		}
		s.Problems = append(s.Problems, node.Problem{
			Kind:     "feed-disconnected",
			Critical: true,
			Subject:  "orders",
			Message:  `cannot read the change feed "orders", so cached orders may be stale`,
			Remedy:   "check the connection to the broker",
		})
	})
	defer remove()

	fmt.Println("problems:", len(n.Stats().Problems))
	feedIsDown.Store(true)
	for _, p := range n.Stats().Problems {
		fmt.Printf("%s: %s; %s\n", p.Kind, p.Message, p.Remedy)
	}
	// Output:
	// problems: 0
	// feed-disconnected: cannot read the change feed "orders", so cached orders may be stale; check the connection to the broker
}
