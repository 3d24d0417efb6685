package node_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func TestHeldClientsWaitUntilTheyAreLetIn(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", ClientListen: "127.0.0.1:0", HoldClients: hold})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	g, err := n.NewGroup("locks", node.GroupConfig{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Set(t.Context(), "a", node.Value{Data: []byte("first")}); err != nil {
		t.Fatal(err)
	}
	for _, addr := range []string{n.Self().HTTPAddr, n.ClientAddr()} {
		wantClientsHeld(t, addr)
	}
	close(hold)
	reply, err := http.Get("http://" + n.ClientAddr() + "/_gocache/locks/a")
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	if got, err := io.ReadAll(reply.Body); string(got) != "first" {
		t.Errorf("got %q, %v; want the first value", got, err)
	}
}

// wantClientsHeld requires that requests in frames and in plain HTTP wait until their deadlines.
func wantClientsHeld(t *testing.T, addr string) {
	t.Helper()
	const patience = 50 * time.Millisecond
	client, err := node.NewClient(node.ClientConfig{Server: addr})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for name, call := range map[string]func(context.Context) error{
		"Get":     func(ctx context.Context) error { _, err := client.Get(ctx, "locks", "a"); return err },
		"GetMany": func(ctx context.Context) error { _, err := client.GetMany(ctx, "locks", []string{"a"}); return err },
		"Set":     func(ctx context.Context) error { return client.Set(ctx, "locks", "b", node.Value{}) },
		"plain GET": func(ctx context.Context) error {
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/_gocache/locks/a", nil)
			reply, err := http.DefaultClient.Do(r)
			if err == nil {
				reply.Body.Close()
			}
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s at %s: %v, want that it waits", name, addr, err)
		}
		cancel()
	}
}
