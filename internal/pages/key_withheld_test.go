package pages_test

import (
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestKeyInPendingSnapshotIsNotShownMissing(t *testing.T) {
	dirs := []string{t.TempDir(), t.TempDir()}
	withSnapshot := func(i int, c *node.Config) { c.SnapshotDir = dirs[i] }
	cfg := node.GroupConfig{MaxBytes: 1 << 20, Replicas: 2}
	nodes := nodetest.Start(t, 2, withSnapshot)
	nodetest.Group(t, nodes, "notes", cfg)
	set(t, nodes[0], "notes", "a", 1)
	var leaving sync.WaitGroup
	for _, n := range nodes {
		leaving.Go(func() {
			if err := n.Leave(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	leaving.Wait()

	// The members return apart. The one that has left first waits for the other.
	for _, dir := range dirs {
		n := nodetest.Start(t, 1, func(_ int, c *node.Config) { c.SnapshotDir, c.Insecure = dir, true })[0]
		if held, _ := hook.Of(nodetest.Group(t, []*node.Node{n}, "notes", cfg)[0]).Held("a"); !held.Withheld {
			continue
		}
		p := pages.New(pages.Config{})
		p.Show(pages.Of(n), zerolog.Nop())
		t.Cleanup(p.Close)
		p.SetReady()
		var doc pages.Key
		read(t, p, pages.KeyPath+"?group=notes&key=a", &doc)
		want := []string{n.Self().Name}
		if !slices.Equal(doc.Withheld, want) || !slices.Equal(doc.Silent, want) || len(doc.Held) != 0 {
			t.Errorf("%+v; want that %s withholds it", doc, want)
		}
		if w := ask(p, http.MethodGet, "/debug/held?group=notes&key=a"); w.Code != http.StatusServiceUnavailable {
			t.Errorf("other members get the status %d, want 503", w.Code)
		}
		return
	}
	t.Error("neither member withholds the key")
}
