package node_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

func TestWrongClientTokensChangeNothing(t *testing.T) {
	if _, err := node.New(node.Config{AcceptClientTokens: []string{"new"}}); err == nil {
		t.Error("started with further tokens and no first one")
	}
	n, err := node.New(node.Config{ClientToken: "old"})
	if err != nil {
		t.Fatal(err)
	}
	for _, tokens := range [][]string{{""}, {"new", ""}, {"1", "2", "3", "4", "5"}} {
		if n.SetClientTokens(tokens[0], tokens[1:]...) == nil {
			t.Errorf("took the tokens %q", tokens)
		}
	}
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	if n.CheckClient(r) == nil {
		t.Error("a client without a token is served")
	}
	r.Header.Set("Authorization", "Bearer old")
	if err := n.CheckClient(r); err != nil {
		t.Errorf("the old token: %v", err)
	}
	n.Close()
	if err := n.SetClientTokens("new"); !errors.Is(err, node.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestFIPSOnlyRejectsUnprotectableConfig(t *testing.T) {
	testenv.FIPSOnly(t, func() {
		for want, cfg := range map[string]node.Config{
			"fips140=only": {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Secret: []byte("a secret that is long enough")},
			"FIPS 140":     {Listen: "127.0.0.1:0", Secret: []byte("short")},
		} {
			for _, err := range []error{cfg.Check(), second(node.New(cfg))} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error with %q", err, want)
				}
			}
		}
	})
}
