package integration_test

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestOwnersAgreeAndSecondTakesOver(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		for _, key := range testKeys(100) {
			want := nodes[0].Owners("scores", key, 3)
			for _, n := range nodes[1:] {
				if got := n.Owners("scores", key, 5); fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("owners of %q: %v here, %v there", key, got, want)
				}
			}
		}
		next := map[string]string{}
		for _, key := range ownedBy(nodes[2], "scores", 100) {
			next[key] = nodes[0].Owners("scores", key, 2)[1].Name
		}
		mustLeave(t, nodes[2])
		nodetest.WaitAgreed(t, nodes[:2]...)
		for key, name := range next {
			if got := nodes[0].Owners("scores", key, 1)[0].Name; got != name {
				t.Errorf("%q went to %s, was announced for %s", key, got, name)
			}
		}
	})
}

func TestAMemberThatDiesIsLostWithinThreeSeconds(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		dead, left := nodes[1].Self(), nodes[2]
		mustLeave(t, left)
		nodes[1].Close()
		time.Sleep(3 * time.Second)
		lost := nodes[0].Lost()
		if len(lost) != 1 || lost[0].Name != dead.Name || lost[0].Addr != dead.HTTPAddr || time.Since(lost[0].Since) > 3*time.Second {
			t.Fatalf("lost: %+v; want %s alone", lost, dead.Name)
		}
		if lost[0].Reason != "connection refused" {
			t.Errorf("lost for the reason %q", lost[0].Reason)
		}
		time.Sleep(time.Minute)
		if len(nodes[0].Lost()) != 1 {
			t.Error("a minute later, it is no longer listed")
		}
		s.restart(dead.Name, nodes[0].Self().GossipAddr)
		if lost := nodes[0].Lost(); len(lost) > 0 {
			t.Errorf("once it is back, lost: %+v", lost)
		}
	})
}

func TestManuallyRemovedPeerIsNotLost(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n, other := s.node(""), s.node("")
		for _, peers := range [][]string{{other.Self().HTTPAddr}, nil} {
			if err := n.SetPeers(peers...); err != nil {
				t.Fatal(err)
			}
		}
		if lost := n.Lost(); len(lost) > 0 {
			t.Errorf("lost: %+v", lost)
		}
	})
}

func TestStaticPeers(t *testing.T) {
	var nodes []*node.Node
	var urls []string
	for range 3 {
		n := newNode(t, node.Config{Listen: "127.0.0.1:0", Name: "ignored", Weight: 3})
		nodes, urls = append(nodes, n), append(urls, "http://"+n.Self().HTTPAddr)
	}
	for i, n := range nodes {
		list := urls
		if i == 1 {
			list = []string{urls[2], urls[0]} // without itself
		}
		if err := n.SetPeers(list...); err != nil {
			t.Fatal(err)
		}
	}
	nodetest.WaitAgreed(t, nodes...)
	o := echo()
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
	for _, g := range groups {
		mustEcho(t, g, testKeys(100))
	}
	if n := o.calls.Load(); n != 100 {
		t.Errorf("%d loads of 100 keys", n)
	}
	if err := nodes[0].Join(t.Context(), "127.0.0.1:7946"); err == nil {
		t.Error("a node that does not gossip joined")
	}
	for _, bad := range []string{"", "http://", "ftp://h:1", "http://h", "http://h:1/path", "h:1?x=y", "http://a b:1", ":80", "h:0", "h:99999", "h:1#f", "https://h:1", "http://u@h:1"} {
		if err := nodes[0].SetPeers(bad); err == nil {
			t.Errorf("SetPeers(%q) was accepted", bad)
		}
	}
	if err := nodes[0].Leave(t.Context()); err != nil {
		t.Error(err)
	}
	mustEcho(t, groups[1], testKeys(100))
}

func TestPeersSetByHostNameAgreeOnRing(t *testing.T) {
	for name, cfg := range map[string]node.Config{
		"on one address":   {Listen: "localhost:0"},
		"on all addresses": {Listen: ":0", Advertise: "192.0.2.1", Insecure: true},
	} {
		t.Run(name, func(t *testing.T) {
			var nodes []*node.Node
			var urls []string
			for range 2 {
				n := newNode(t, cfg)
				_, port, err := net.SplitHostPort(n.Self().HTTPAddr)
				if err != nil {
					t.Fatal(err)
				}
				nodes, urls = append(nodes, n), append(urls, "http://localhost:"+port)
			}
			for _, n := range nodes {
				if err := n.SetPeers(urls...); err != nil {
					t.Fatal(err)
				}
			}
			if a, b := nodes[0].Members(), nodes[1].Members(); len(a) != 2 || !slices.Equal(a, b) || nodes[0].Self() == nodes[1].Self() {
				t.Errorf("one knows %+v, the other one %+v", a, b)
			}
		})
	}
}
