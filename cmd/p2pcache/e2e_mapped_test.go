package main_test

import (
	"io"
	"net"
	"sync"
	"testing"
)

// mapTCPPort returns a free address to bind, and another one from which connections are forwarded
// to it until the test ends.
func mapTCPPort(t *testing.T) (bound, published string) {
	t.Helper()
	listen := func() net.Listener {
		l, err := net.Listen("tcp", ownIP()+":0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	relay, reserved := listen(), listen()
	bound = reserved.Addr().String()
	reserved.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			in, err := relay.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { forwardTo(bound, in) })
		}
	})
	t.Cleanup(func() { // after the processes have ended, and with them their connections
		relay.Close()
		wg.Wait()
	})
	return bound, relay.Addr().String()
}

func forwardTo(addr string, in net.Conn) {
	defer in.Close()
	out, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		_, _ = io.Copy(out, in)
		out.Close()
	})
	_, _ = io.Copy(in, out)
	in.Close()
	wg.Wait()
}

func TestMappedGossipPortsFormAClusterOverTCP(t *testing.T) {
	t.Parallel()
	boundA, publishedA := mapTCPPort(t)
	boundB, publishedB := mapTCPPort(t)
	_, portB, _ := net.SplitHostPort(publishedB)
	shared := []string{slowSuspicion, "--listen", ownIP() + ":0", "--join", publishedA + "," + publishedB}
	a := serve(t, append([]string{"--name", "a", "--gossip", boundA, "--advertise-gossip", publishedA}, shared...)...)
	b := serve(t, append([]string{"--name", "b", "--gossip", boundB, "--advertise-gossip", ":" + portB}, shared...)...)
	if a.gossip != publishedA || b.gossip != publishedB {
		t.Errorf("the members advertise %s and %s, want %s and %s", a.gossip, b.gossip, publishedA, publishedB)
	}
	awaitAgreement(t, waitTimeout, a, b)
}
