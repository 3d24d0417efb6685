package main_test

import (
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestLoopbackHostNameIsRefusedWithRemotePeers(t *testing.T) {
	const says = ", which other machines cannot reach; use this machine's IP address or 0.0.0.0"
	wrongCalls{
		{"serve --listen localhost:0 --gossip 0.0.0.0:0 --insecure", says},
		{"serve --listen localhost:0 --gossip 198.51.100.1:7946 --insecure --allow-foreign-http", says},
		{"serve --listen localhost:0 --gossip 198.51.100.1:7946 --insecure --advertise 198.51.100.1", says},
		// Debian resolves a machine's name like this.
		{"serve --listen localhost:0 --gossip 127.0.0.2:0", says},
	}.check(t)
}

func TestAProcessServesTheFamilyThatItAdvertises(t *testing.T) {
	t.Parallel()
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("this machine has no IPv6")
	} else {
		l.Close()
	}
	every := []string{"--listen", "0.0.0.0:0", "--gossip", "0.0.0.0:0", "--advertise", "::1", "--insecure"}
	first := serve(t, every...)
	second := serve(t, append(every, "--join", first.gossip)...)
	for _, p := range []*process{first, second} {
		if !strings.HasPrefix(p.gossip, "[::1]:") {
			t.Errorf("it gossips at %s, want [::1]", p.gossip)
		}
		_, port, err := net.SplitHostPort(p.listen)
		if err != nil {
			t.Fatal(err)
		}
		p.listen = net.JoinHostPort("::1", port)
		p.want("/readyz", reply{http.StatusOK, "ready\n"})
	}
	awaitAgreement(t, waitTimeout, first, second)
}
