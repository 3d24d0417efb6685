package origin_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// groupOf returns the group of a single node with a Loader.
func groupOf(t *testing.T, load node.Loader) *node.Group {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	g, err := n.NewGroup("g", node.GroupConfig{Load: load})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestARefusalEndsStaleWhileRevalidate(t *testing.T) {
	expired := ranged("old", longAgo, "Cache-Control", "max-age=0, stale-while-revalidate=3600")
	for _, code := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		s, objects := startStore(t, expired)
		values := groupOf(t, loader(t, s.url+"/{key}", "g"))
		for name, get := range map[string]func(context.Context) error{
			"value": func(ctx context.Context) error {
				_, err := values.Get(ctx, "k")
				return err
			},
			"object": func(ctx context.Context) error {
				_, err := objects.Open(ctx, "k")
				return err
			},
		} {
			s.set(expired)
			err := get(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			s.set(status(code))
			deadline := time.After(10 * time.Second)
			for get(t.Context()) == nil {
				select {
				case <-deadline:
					t.Fatalf("the stale %s is still served after the status %d", name, code)
				case <-time.After(time.Millisecond):
				}
			}
		}
	}
}
