package pages_test

import (
	"net/http"
	"slices"
	"strings"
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

// withoutRestore serves pages like a release that does not know the parameter.
func withoutRestore(p http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.RawQuery = strings.TrimSuffix(r.URL.RawQuery, "&restore=true")
		p.ServeHTTP(w, r)
	})
}

func TestForgetReportsRestoringAndOutdatedMembers(t *testing.T) {
	const older = 2
	shows, restored := make([]*pages.Pages, 3), &atomic.Int32{}
	nodes := nodetest.Start(t, 3, func(i int, c *node.Config) {
		shows[i] = pages.New(pages.Config{})
		if c.Fallback = shows[i]; i == older {
			c.Fallback = withoutRestore(shows[i])
		}
	})
	for i, p := range shows {
		p.Show(waiting{pages.Of(nodes[i]), restored}, zerolog.Nop())
		t.Cleanup(p.Close)
	}
	forget := func(at int, f pages.Forgetting) (pages.Forgotten, error) {
		return pages.Forget(t.Context(), nil, nil, nodes[at].Self().HTTPAddr, f)
	}
	if doc, err := forget(0, pages.Forgetting{Name: "gone"}); err != nil || doc.Restoring != nil || restored.Load() > 0 {
		t.Errorf("without Restore: %+v, %v, and %d members restore", doc, err, restored.Load())
	}
	var doc pages.Forgotten
	patiently(t, "all members answer", func() bool {
		doc, _ = forget(0, pages.Forgetting{Name: "gone", Restore: true})
		return doc.By == len(nodes)
	})
	want := []string{nodes[0].Self().Name, nodes[1].Self().Name}
	if slices.Sort(want); !slices.Equal(doc.Restoring, want) {
		t.Errorf("%q restore, want %q", doc.Restoring, want)
	}
	if len(doc.NotTold) != 1 || doc.NotTold[0].Member != nodes[older].Self().Name || !strings.Contains(doc.NotTold[0].Error, "earlier release") {
		t.Errorf("not told: %+v, want the older member", doc.NotTold)
	}
	if doc, err := forget(0, pages.Forgetting{Name: "other", Restore: true}); err != nil || len(doc.Restoring) > 0 {
		t.Errorf("for a member that nobody waits for: %+v, %v", doc, err)
	}
	if _, err := forget(older, pages.Forgetting{Name: "gone", Restore: true}); err == nil || !strings.Contains(err.Error(), "earlier release") {
		t.Errorf("through the older member: %v, want an error that says so", err)
	}
}
