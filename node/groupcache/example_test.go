package groupcache_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/groupcache"
)

var scores = map[string]string{"Tom": "630", "Jack": "589", "Sam": "567"}

// Every process runs this program, with its own URL.
func Example() {
	group := groupcache.NewGroup("scores", 64<<20, groupcache.GetterFunc(
		func(_ context.Context, key string, dest groupcache.Sink) error {
			fmt.Println("load", key)
			score, ok := scores[key]
			if !ok {
				return errors.New("no such player")
			}
			return dest.SetString(score)
		}))

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	self := "http://" + listener.Addr().String()
	pool := groupcache.NewHTTPPool(self)
	pool.Set(self) // and the URLs of the others
	go func() { log.Print(http.Serve(listener, nil)) }()

	for _, key := range []string{"Tom", "Tom", "Kim"} {
		var score string
		err := group.Get(context.Background(), key, groupcache.StringSink(&score))
		fmt.Println(key, score, err)
	}
	fmt.Println("members:", len(pool.Node().Members()))
	// Output:
	// load Tom
	// Tom 630 <nil>
	// Tom 630 <nil>
	// load Kim
	// Kim  no such player
	// members: 1
}

// A pool can discover its peers by gossip, instead of getting a list from HTTPPool.Set.
func ExampleHTTPPool_Node() {
	pool := groupcache.NewHTTPPoolOpts("http://127.0.0.1:8000", &groupcache.HTTPPoolOptions{
		Node: node.Config{Gossip: "127.0.0.1:7946"}, // with a Secret, unless it is on loopback
	})
	if err := pool.Node().Join(context.Background(), "127.0.0.1:7947"); err != nil { // any peer
		log.Fatal(err)
	}
}

func ExampleGroup_CacheStats() {
	group := groupcache.NewGroup("lengths", 64<<20, groupcache.GetterFunc(
		func(_ context.Context, key string, dest groupcache.Sink) error {
			return dest.SetString(fmt.Sprint(len(key)))
		}))
	for _, key := range []string{"a", "bb", "a"} {
		var length groupcache.ByteView
		if err := group.Get(context.Background(), key, groupcache.ByteViewSink(&length)); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(group.CacheStats(groupcache.MainCache).Items, "values,", group.Stats.CacheHits.Get(), "hit")
	// Output: 2 values, 1 hit
}
