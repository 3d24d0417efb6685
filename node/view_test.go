package node_test

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A date from another clock would lie in the future of a member that was suspended. Each answer
// would then seem to have just arrived, even that of a peer that has crashed since.
func TestGossipAnswersAreDatedByTheSuspendedClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stood = time.Hour
		probes := 8 * node.GossipLAN().ProbeInterval
		t.Cleanup(func() { time.Sleep(probes) }) // see Node.Close
		network := simnet.New(simnet.Config{})
		nodes := nodetest.Start(t, 2, func(_ int, cfg *node.Config) {
			useNetwork(t, cfg, network)
			machine.Of(cfg).Stood = func() time.Duration { return stood }
		})
		time.Sleep(probes)

		ownClock := time.Now().Add(-stood)
		if age := ownClock.Sub(nodes[0].FirstPeerAcked()); age < 0 || age > probes {
			t.Errorf("the last answer is %v old, want between 0 and %v", age, probes)
		}
	})
}

// useNetwork makes a node listen, gossip and connect on a simulated network.
func useNetwork(t *testing.T, cfg *node.Config, network *simnet.Network) {
	t.Helper()
	addr := netip.MustParseAddrPort("127.0.0.1:0")
	_, listener, err := network.Host(addr.Addr()).Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Listen = ""
	cfg.Listener = listener
	dial := func(ctx context.Context, _, to string) (net.Conn, error) {
		return network.Host(addr.Addr()).Dial(ctx, netip.MustParseAddrPort(to))
	}
	machine.Use(cfg, machine.Machine{Gossip: network.Host(addr.Addr()), Dial: dial})
}
