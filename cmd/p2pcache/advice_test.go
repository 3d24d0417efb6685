package main_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/node"
)

// remedies are parts of the remedies for all causes.
var remedies = []string{
	"gossip port", "a member is running there", "requires TLS", "does not use TLS", "the CA that issued it",
	"requires a client certificate", "rejected the certificate", "requires authentication", "rejected the token", "--secret-file",
}

// wantRemedy requires that a command has failed with one remedy, once. If it is empty, there must
// be none.
func wantRemedy(t *testing.T, args []string, remedy string) {
	t.Helper()
	r := p2p("k\n", slices.Concat(args, []string{"--timeout", waitTimeout.String()})...)
	if r.code != 1 {
		t.Errorf("%q: exit %d, %q; want 1", args, r.code, r.err)
	}
	for _, text := range remedies {
		times := 0
		if text == remedy {
			times = 1
		}
		if got := strings.Count(r.err, text); got != times {
			t.Errorf("%q: %q is %d times in %q, want %d", args, text, got, r.err, times)
		}
	}
}

// memberWith starts a member whose group "notes" fails every load with the text of a TLS error.
func memberWith(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	cfg.Listen, cfg.Gossip = "127.0.0.1:0", "127.0.0.1:0"
	n, err := node.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	load := func(context.Context, string) (node.Value, error) {
		return node.Value{}, errors.New("unauthorized: Client sent an HTTP request to an HTTPS server")
	}
	if _, err := n.NewGroup("notes", node.GroupConfig{Load: load, ExposeErrors: true}); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestAdviceFitsCauseAndPrintsOnce(t *testing.T) {
	authority := certstest.NewAuthority(t)
	files := authority.Issue(t, t.TempDir(), 1)
	foreign := certstest.NewAuthority(t).Issue(t, t.TempDir(), 2)
	plain := memberWith(t, node.Config{}).Self()
	secure := memberWith(t, node.Config{TLSFiles: files}).Self().HTTPAddr
	guarded := memberWith(t, node.Config{Secret: []byte(sharedSecret), ClientToken: "the token of clients", RequireAuth: true}).Self().HTTPAddr
	other := file(t, "other", "neither the secret nor the token")
	forKeys := []string{"get notes k", "get notes a b", "put notes k v", "warm notes -", "bench notes --fill --keys 1"}
	all := append([]string{"members", "top"}, forKeys...)
	for _, c := range []struct {
		commands []string
		server   string
		flags    []string
		remedy   string
	}{
		{all, plain.GossipAddr, nil, "gossip port"},
		{all, freePorts(t, 1)[0], nil, "a member is running there"},
		{all, secure, nil, "requires TLS"},
		{all, plain.HTTPAddr, []string{"--tls-ca", files.CA}, "does not use TLS"},
		{all, secure, []string{"--tls-ca", foreign.CA}, "the CA that issued it"},
		{all, secure, []string{"--tls-ca", files.CA}, "requires a client certificate"},
		{all, secure, []string{"--tls-ca", files.CA, "--tls-cert", foreign.Cert, "--tls-key", foreign.Key}, "rejected the certificate"},
		{all, guarded, []string{"--secret-file", other}, "--secret-file"},
		{forKeys, guarded, nil, "requires authentication"},
		{forKeys, guarded, []string{"--token-file", other}, "rejected the token"},
		{[]string{"get notes k", "get notes a b"}, plain.HTTPAddr, nil, ""},
	} {
		for _, command := range c.commands {
			wantRemedy(t, slices.Concat(strings.Fields(command), []string{"--server", c.server}, c.flags), c.remedy)
		}
	}
}
