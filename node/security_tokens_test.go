package node_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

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
