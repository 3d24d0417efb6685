package memcached_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

func TestConnectionsShareNoPrivateValue(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	var issued atomic.Int64
	g, err := n.NewGroup("g", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
		time.Sleep(100 * time.Millisecond) // a slow origin, so that the gets overlap
		node.SetPrivate(ctx)
		return node.Value{Data: fmt.Appendf(nil, "session %d", issued.Add(1))}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	_, addr := start(t, memcached.Config{Cache: g})
	var clients []*client
	for _, command := range []string{"get a", "get a", "get a b", "get a b"} {
		c := dial(t, addr)
		io.WriteString(c, command+"\r\n")
		clients = append(clients, c)
	}
	distinct := make(map[string]bool)
	for _, c := range clients {
		for line := range strings.Lines(c.ask("version")) {
			if strings.HasPrefix(line, "session") {
				distinct[line] = true
			}
		}
	}
	if len(distinct) != 6 {
		t.Errorf("the clients got %v, want 6 distinct values", distinct)
	}
}
