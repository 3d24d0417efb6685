package node_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A member has died, and a server that does not know the secret was started at its address. Until
// the others find that the member is dead, they send requests there.
func TestAStrangerAtADeadMembersAddressIsBelievedNothing(t *testing.T) {
	for _, byHand := range []bool{false, true} {
		nodes := withSecret(t, byHand)
		o := echo()
		groups := nodetest.Group(t, nodes, "g", node.GroupConfig{Load: o.load})
		keys := ownedBy(nodes[2], "g", 50)
		var stranger yes
		if err := nodes[2].Close(); err != nil {
			t.Fatal(err)
		}
		stranger.standAt(t, nodes[2].Self().HTTPAddr)
		for _, key := range keys[:40] {
			mustGet(t, groups[0], key, key)
			mustGet(t, groups[1], key, key)
		}
		for _, key := range keys[40:] {
			err := groups[0].Set(t.Context(), key, node.Value{Data: []byte("new")})
			if byHand && err == nil {
				t.Errorf("by hand: a Set that only a stranger has confirmed has succeeded")
			}
			mustGet(t, groups[0], key, "new")
		}
		if n := stranger.told.Load(); n > 0 {
			t.Errorf("by hand: %v: the stranger was told %d keys or values", byHand, n)
		}
	}
}

// A member has died. A member of another cluster has got its address, and has the same name and
// secret, as after copying one manifest.
func TestAnotherClustersMemberAtADeadMembersAddressGetsAndGivesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		start := func() []*node.Node {
			return s.start(2, func(i int, cfg *node.Config) {
				if cfg.Name = fmt.Sprint("node", i); i == 1 {
					packets, listener, err := s.net.Host(loopback).Listen(netip.AddrPortFrom(loopback, 80))
					if err != nil {
						t.Fatal(err)
					}
					cfg.Listener = portListener{listener, packets}
				}
			})
		}
		nodes := start()
		production := nodetest.Group(t, nodes, "g", node.GroupConfig{Load: echo().load})[0]
		keys := ownedBy(nodes[1], "g", 20)
		seeAll(nodes[0]) // it does not notice the death
		nodes[1].Close()
		reuser := start()
		staging := nodetest.Group(t, reuser, "g", node.GroupConfig{})
		for _, key := range keys {
			mustSet(t, staging[0], key, "staging")
		}
		for _, key := range keys {
			mustGet(t, production, key, key)
		}
		seeEdited(nodes[0], func(s *membership.Snapshot) { s.Members = s.Members[:1] })
		// The dead member now counts as failed. Such members are told of writes.
		for _, key := range keys {
			mustSet(t, production, key, "production")
			mustGet(t, staging[1], key, "staging")
		}
	})
}

// portListener frees its port of the simulated network when it is closed.
type portListener struct {
	net.Listener
	packets io.Closer
}

func (l portListener) Close() error { return errors.Join(l.Listener.Close(), l.packets.Close()) }

// withSecret starts three nodes with a secret. If byHand is true, they do not gossip.
func withSecret(t *testing.T, byHand bool) []*node.Node {
	t.Helper()
	secret := []byte("a secret of a cluster")
	if !byHand {
		return nodetest.Start(t, 3, func(_ int, cfg *node.Config) { cfg.Secret = secret })
	}
	var nodes []*node.Node
	var urls []string
	for range 3 {
		n, err := node.New(node.Config{Listen: "127.0.0.1:0", Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		nodes, urls = append(nodes, n), append(urls, n.Self().HTTPAddr)
	}
	for _, n := range nodes {
		if err := n.SetPeers(urls...); err != nil {
			t.Fatal(err)
		}
	}
	return nodes
}

// yes is a server that does not know the cluster's secret, and confirms every request.
type yes struct{ told atomic.Int32 } // counts requests that had keys or values

// ServeHTTP implements http.Handler.
func (y *yes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if strings.Contains(r.URL.Path, "key") || len(body) > 0 {
		y.told.Add(1)
	}
	if r.Method != http.MethodGet {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	io.WriteString(w, "text of a stranger")
}

// standAt serves y at an address that another server has used before.
func (y *yes) standAt(t *testing.T, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(y)
	s.Listener.Close()
	s.Listener = l
	s.Start()
	t.Cleanup(s.Close)
}
