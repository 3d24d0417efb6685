package pages_test

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// waiting is a node whose snapshot waits for the member "gone", which it also lists as lost.
type waiting struct {
	pages.Node
	restored *atomic.Int32
}

func (waiting) ForgetLost(name string) bool { return name == "gone" }

func (w waiting) RestoreWithout(name string) bool {
	w.restored.Add(1)
	return name == "gone"
}

func TestForgetReportsRestoringMembers(t *testing.T) {
	shows, restored := make([]*pages.Pages, 3), &atomic.Int32{}
	nodes := nodetest.Start(t, 3, func(i int, c *node.Config) {
		shows[i] = pages.New(pages.Config{})
		c.Fallback = shows[i]
	})
	for i, p := range shows {
		p.Show(waiting{pages.Of(nodes[i]), restored}, zerolog.Nop())
		t.Cleanup(p.Close)
	}
	forget := func(f pages.Forgetting) (pages.Forgotten, error) {
		return pages.Forget(t.Context(), nil, nil, nodes[0].Self().HTTPAddr, f)
	}
	if doc, err := forget(pages.Forgetting{Name: "gone"}); err != nil || doc.Restoring != nil || restored.Load() > 0 {
		t.Errorf("without Restore: %+v, %v, and %d members restore", doc, err, restored.Load())
	}
	var doc pages.Forgotten
	patiently(t, "all members answer", func() bool {
		doc, _ = forget(pages.Forgetting{Name: "gone", Restore: true})
		return doc.By == len(nodes)
	})
	want := []string{nodes[0].Self().Name, nodes[1].Self().Name, nodes[2].Self().Name}
	if slices.Sort(want); !slices.Equal(doc.Restoring, want) {
		t.Errorf("%q restore, want %q", doc.Restoring, want)
	}
	if doc, err := forget(pages.Forgetting{Name: "other", Restore: true}); err != nil || len(doc.Restoring) > 0 {
		t.Errorf("for a member that nobody waits for: %+v, %v", doc, err)
	}
}
