package membership_test

import (
	"bytes"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

func TestRejectionLastsUntilTheSeedHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		network := simnet.New(simnet.Config{})
		running, rejected := memberAt(network, "10.0.0.1:7946"), memberAt(network, "10.0.0.2:7946")
		running.Key, rejected.Key = bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 16)
		seed, c := start(t, running), start(t, rejected)
		if err := c.Join(deadline(t), "10.0.0.1:7946,10.0.0.2:7946"); err == nil {
			t.Fatal("it has joined with another key")
		}

		if !c.IsRejected() {
			t.Error("it is not rejected")
		}
		closeCluster(t, seed)
		time.Sleep(40 * time.Second)
		if c.IsRejected() {
			t.Error("it is rejected after the other member has stopped")
		}
	})
}

// The proxy has no backend, and must not count as another cluster.
func TestAnEmptyProxyIsNoRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		const proxy, self = "10.0.0.1:7946", "10.0.0.2:7946"
		network, addr := simnet.New(simnet.Config{}), netip.MustParseAddrPort(proxy)
		_, l, err := network.Host(addr.Addr()).Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				conn.Read(make([]byte, 1)) // it detects the protocol
				conn.Close()
			}
		}()
		c := start(t, memberAt(network, self))
		_ = c.Join(deadline(t), proxy, self)
		time.Sleep(30 * time.Second)
		if c.IsRejected() {
			t.Error("it is rejected")
		}
	})
}

func TestJoinOnceRemembersNoAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		network := simnet.New(simnet.Config{})
		c := start(t, memberAt(network, "10.0.0.1:7946"))
		for _, addr := range []string{"10.0.0.2:7946", "name:7946"} {
			if c.JoinOnce(deadline(t), addr) == nil {
				t.Errorf("it has joined %s", addr)
			}
		}
		start(t, memberAt(network, "10.0.0.2:7946"))
		time.Sleep(time.Minute)
		if !c.IsAlone() {
			t.Error("it has tried an address again")
		}
		if err := c.JoinOnce(deadline(t), "10.0.0.3:7946", "10.0.0.2:7946"); err != nil || c.IsAlone() {
			t.Errorf("it has not joined: %v", err)
		}
	})
}
