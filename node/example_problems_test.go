package node_test

import (
	"fmt"
	"log"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node"
)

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
