package node_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// loggingGroup returns a group on a node of its own, with the node's log.
func loggingGroup(t *testing.T, cfg node.GroupConfig) (*node.Group, *logBuffer) {
	log := new(logBuffer)
	n, err := node.New(node.Config{Logger: zerolog.New(log)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return nodetest.Group(t, []*node.Node{n}, "scores", cfg)[0], log
}

func TestWhatIsTooLargeIsLoggedOnceInAWhile(t *testing.T) {
	large := make([]byte, 600<<10)
	load := func(context.Context, string) (node.Value, error) { return node.Value{Data: large}, nil }
	refuse := func(context.Context, string) (node.Value, error) { return node.Value{}, node.ErrTooLarge }
	key := objects.JoinQuery("Tom", "token=secret")
	get := func(g *node.Group) { g.Get(context.Background(), key) }
	set := func(g *node.Group) { g.Set(context.Background(), key, node.Value{Data: large}) }
	for name, test := range map[string]struct {
		cfg   node.GroupConfig
		do    func(*node.Group)
		raise string
	}{
		"a load over half of the size": {node.GroupConfig{MaxBytes: 1 << 20, Load: load}, get, "size"},
		"a Set over half of the size":  {node.GroupConfig{MaxBytes: 1 << 20}, set, "size"},
		"a load over the limit":        {node.GroupConfig{MaxValueBytes: 100, Load: load}, get, `option \"max-value`},
		"a Loader that gives up":       {node.GroupConfig{Load: refuse}, get, `option \"max-value`},
		"a Set over the limit":         {node.GroupConfig{MaxValueBytes: 100}, set, `option \"max-value`},
		"a long key":                   {node.GroupConfig{MaxKeyBytes: 2}, get, `option \"max-key`},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, log := loggingGroup(t, test.cfg)
			for range 15 {
				test.do(g)
				time.Sleep(time.Second)
			}
			text := log.String()
			if strings.Count(text, "raise the group's "+test.raise) != 2 || strings.Count(text, `"group":"scores","key":"Tom"`) != 2 {
				t.Errorf("%s: want two lines in 15 s with the key, but not its query, got %s", name, text)
			}
		})
	}
}

func TestARefusedLoadIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, log := loggingGroup(t, node.GroupConfig{MaxLoads: 1, Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{}, sleep(ctx, time.Second)
		}})
		for i := range 500 {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			go func() { defer cancel(); g.Get(ctx, fmt.Sprint(i)) }()
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		if text := log.String(); strings.Count(text, "raise the group's max-loads") != 1 {
			t.Errorf("want one line that says what to raise, got %s", text)
		}
	})
}
