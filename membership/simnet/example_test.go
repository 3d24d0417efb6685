package simnet_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// Two members form a cluster on an in-memory network, which is then partitioned.
func Example() {
	network := simnet.New(simnet.Config{Delay: time.Millisecond})
	start := func(name, ip string) *membership.Cluster {
		c, err := membership.Start(membership.Config{
			Name: name, Bind: ip + ":7946", HTTPAddr: ip + ":9999", Profile: membership.Local(),
			Network: network.Host(netip.MustParseAddr(ip)),
		})
		if err != nil {
			log.Fatal(err)
		}
		return c
	}
	a, b := start("a", "192.0.2.1"), start("b", "192.0.2.2")
	defer a.Close()
	defer b.Close()

	if err := b.Join(context.Background(), a.Self().GossipAddr); err != nil {
		log.Fatal(err)
	}
	fmt.Println("members after the join:", len(b.Snapshot().Members))

	network.Cut(func(from, to netip.Addr) bool { return from != to })
	for len(b.Snapshot().Members) > 1 { // wait for failure detection
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println("members in the partition:", len(b.Snapshot().Members))
	// Output:
	// members after the join: 2
	// members in the partition: 1
}
