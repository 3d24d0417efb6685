package transport_test

import (
	"net"
	"net/netip"
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

// listenerFrom makes all of its connections seem to come from one IP address.
type listenerFrom struct {
	net.Listener
	ip string
}

func (l listenerFrom) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return connFrom{conn, &net.TCPAddr{IP: net.ParseIP(l.ip), Port: 4711}}, nil
}

type connFrom struct {
	net.Conn
	from net.Addr
}

func (c connFrom) RemoteAddr() net.Addr { return c.from }

// serveFrom is serve for clients that seem to come from ip.
func serveFrom(t *testing.T, ip string, cfg transport.ServerConfig) string {
	t.Helper()
	s, l := transport.NewServer(cfg), listen(t)
	s.Start(listenerFrom{l, ip})
	t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// expectAdmitted sends requests in frames and in plain HTTP, and checks whether they are let in.
func expectAdmitted(t *testing.T, want bool, cfg transport.ClientConfig, requests ...transport.Request) {
	t.Helper()
	for _, cfg.Plain = range []bool{false, true} {
		c := connect(t, cfg)
		for _, r := range requests {
			r.Group = "g"
			if resp := must(t, c, r); (resp.Code != transport.Unauthorized) != want {
				t.Errorf("plain %v, token %q, op %d, peer %v: got %v %q", cfg.Plain, cfg.Token, r.Op, r.Peer, resp.Code, resp.Text)
			}
		}
	}
}

// oneItem is a valid reply to all of the requests below.
var oneItem = transport.Response{Items: make([]transport.Response, 1)}

func reads(peer bool) []transport.Request {
	return []transport.Request{{Op: transport.Get, Key: "k", Peer: peer}, {Op: transport.GetMany, Keys: []string{"k"}, Peer: peer}}
}

func writes(peer bool) []transport.Request {
	return []transport.Request{
		{Op: transport.Set, Key: "k", Peer: peer},
		{Op: transport.Set, Key: "k", Value: make([]byte, 1<<20), Peer: peer},
		{Op: transport.Update, Key: "k", Peer: peer},
		{Op: transport.Remove, Key: "k", Peer: peer},
		{Op: transport.RemovePrefix, Key: "k", Peer: peer},
		{Op: transport.Purge, Peer: peer},
	}
}

func TestClientsThatAreNotLocalNeedTheTokenWithOrWithoutAKey(t *testing.T) {
	for from, local := range map[string]bool{"127.0.0.1": true, "127.0.0.6": false, "192.0.2.1": false} {
		for _, key := range []string{"", "k"} {
			t.Run(from+" "+key, func(t *testing.T) {
				cfg := transport.ServerConfig{Handler: answer(oneItem), Key: []byte(key), Token: "t0ken"}
				addr := serveFrom(t, from, cfg)
				all := append(reads(false), writes(false)...)
				expectAdmitted(t, local, transport.ClientConfig{Addr: addr}, all...)
				expectAdmitted(t, true, transport.ClientConfig{Addr: addr, Token: "t0ken"}, all...)
				expectAdmitted(t, true, transport.ClientConfig{Addr: addr, Key: []byte(key)}, append(reads(true), writes(true)...)...)

				cfg.Handler = &held{} // for the fast path
				if got := curl(t, serveFrom(t, from, cfg), "GET", "/_gocache/g/k"); (got.status != 401) != local {
					t.Errorf("the simplest GET: got %d", got.status)
				}
			})
		}
	}
}

func isMemberHost(from, _ netip.Addr) bool { return from.String() == "192.0.2.1" }

func TestGuardedWritesComeFromMembersHosts(t *testing.T) {
	for from, member := range map[string]bool{"192.0.2.1": true, "192.0.2.2": false, "127.0.0.1": false} {
		t.Run(from, func(t *testing.T) {
			cfg := transport.ServerConfig{Handler: answer(oneItem), GuardWrites: true, IsMemberHost: isMemberHost}
			client := transport.ClientConfig{Addr: serveFrom(t, from, cfg)}
			expectAdmitted(t, true, client, append(reads(false), reads(true)...)...)
			expectAdmitted(t, member, client, append(writes(false), writes(true)...)...)
			expectAdmitted(t, member, client, transport.Request{Op: transport.Get, Key: "k", Peer: true, Version: 1})

			cfg.Token = "t0ken"
			expectAdmitted(t, true, transport.ClientConfig{Addr: serveFrom(t, from, cfg), Token: "t0ken"}, writes(false)...)
			cfg.Key = []byte("k")
			expectAdmitted(t, true, transport.ClientConfig{Addr: serveFrom(t, from, cfg), Key: cfg.Key}, writes(true)...)
		})
	}
}

func TestMembersThatRunGroupcacheReadWithoutTheToken(t *testing.T) {
	cfg := transport.ServerConfig{Handler: answer(oneItem), Token: "t0ken", GroupcacheCompat: true, IsMemberHost: isMemberHost}
	for from, want := range map[string]int{"192.0.2.1": 200, "192.0.2.2": 401} {
		addr := serveFrom(t, from, cfg)
		if got := curl(t, addr, "GET", "/_gocache/g/k"); got.status != want {
			t.Errorf("a GET from %s: got %d, want %d", from, got.status, want)
		}
		if got := curl(t, addr, "DELETE", "/_gocache/g/k"); got.status != 401 {
			t.Errorf("a DELETE from %s: got %d", from, got.status)
		}
	}
}
