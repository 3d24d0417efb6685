package node_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
)

func TestRequireAuthTakesASecretOrAToken(t *testing.T) {
	if _, err := node.New(node.Config{RequireAuth: true}); err == nil || !strings.Contains(err.Error(), "set Secret or ClientToken") {
		t.Errorf("without either: %v", err)
	}
	for _, cfg := range []node.Config{{Secret: []byte("secret")}, {ClientToken: "t0ken"}} {
		cfg.RequireAuth = true
		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
	}
}

func TestTheLogWarnsOfATokenWithoutASecret(t *testing.T) {
	for secret, want := range map[string]bool{"": true, "secret": false} {
		var log strings.Builder
		n, err := node.New(node.Config{Secret: []byte(secret), ClientToken: "t0ken", Logger: zerolog.New(zerolog.SyncWriter(&log))})
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		if got := strings.Contains(log.String(), "anybody can still pose as a member"); got != want {
			t.Errorf("with the secret %q, the log says %q", secret, log.String())
		}
	}
}

// Members of earlier releases ask for pages like any client.
func TestTheHostOfAnotherMemberMayBeAMember(t *testing.T) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", ClientToken: "t0ken"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	r := httptest.NewRequest("GET", "/", nil)
	r.RemoteAddr = "127.0.0.6:4711"
	if n.CheckClient(r) == nil || n.MayBeMember(r) {
		t.Error("a stranger is let in")
	}
	other, err := node.New(node.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	r.RemoteAddr = "127.0.0.1:4711"
	if n.MayBeMember(r) {
		t.Error("the node's own host counts")
	}
	if err := n.SetPeers("http://" + other.Self().HTTPAddr); err != nil || !n.MayBeMember(r) {
		t.Errorf("the host of a member does not count: %v", err)
	}
}

func TestIsLocalTellsWhoNeedsNoSignature(t *testing.T) {
	const here, there = "127.0.0.1:4711", "192.0.2.1:4711"
	for _, strict := range []bool{false, true} {
		n, err := node.New(node.Config{Secret: []byte("secret"), ClientToken: "t0ken", RequireAuth: strict})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		for _, test := range []struct {
			from, name, value string
			local, refused    bool
		}{
			{here, "X-Other", "", !strict, false},
			{here, "Authorization", "Bearer t0ken", true, false},
			{here, "Authorization", "Bearer wrong", false, true},
			{here, "Via", "1.1 proxy", false, false},
			{here, "Accept-Language", "", false, true}, // httptest asks for example.com
			{there, "X-Other", "", false, false},
			{there, "Authorization", "Bearer t0ken", false, false},
		} {
			r := httptest.NewRequest("GET", "/", nil)
			r.RemoteAddr = test.from
			r.Header.Set(test.name, test.value)
			if local, err := n.IsLocal(r); local != test.local || (err != nil) != test.refused {
				t.Errorf("RequireAuth %v, from %s, %s %q: %v, %v", strict, test.from, test.name, test.value, local, err)
			}
		}
	}
}
