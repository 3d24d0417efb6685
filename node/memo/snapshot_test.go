package memo_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// These are snapshot directories with values of the format m1, and with their tags. They stand for
// the files that users have, so they must never be written again.
var storedSnapshots = []string{
	"testdata/21ef5e2d", // its values have no type fingerprints
	"testdata/b7f46a99",
	"testdata/1a7ad3c8",
	"testdata/0209462c",
}

var saveTo = flag.String("save", "", "save a snapshot of today's values in this new `directory`")

// longTag is so long that its key in the tags' group ends in a hash.
var longTag = strings.Repeat("long ", 40)

// catalog is a node with a cache of names, and a cache of lists that are made of names.
type catalog struct {
	t     *testing.T
	node  *node.Node
	tags  *memo.Tags
	names *memo.Cache[int, string]
	lists *memo.Cache[span, []string]

	mu    sync.Mutex // guards loads
	loads []string
}

func openCatalog(t *testing.T, dir string) *catalog {
	c := &catalog{t: t, node: must(node.New(node.Config{SnapshotDir: dir}))(t)}
	t.Cleanup(func() { c.node.Close() })
	c.tags = must(memo.NewTags(c.node, defaults))(t)
	c.names = must(memo.New(c.tags, "names", memo.Config[int, string]{
		GroupConfig: node.GroupConfig{TTL: time.Hour, NegativeTTL: time.Hour, RefreshAhead: -1},
		Load:        c.loadName,
	}))(t)
	c.lists = must(memo.New(c.tags, "lists", memo.Config[span, []string]{
		Version: "2",
		Tags:    func(span) []string { return []string{"lists", longTag} },
		Load:    c.loadList,
	}))(t)
	return c
}

func (c *catalog) noteLoad(key any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loads = append(c.loads, fmt.Sprint(key))
}

func (c *catalog) loadName(_ context.Context, id int) (string, error) {
	c.noteLoad(id)
	if id >= missingFrom {
		return "", node.ErrNotFound
	}
	return fmt.Sprint("név ", id), nil
}

func (c *catalog) loadList(ctx context.Context, key span) (list []string, _ error) {
	c.noteLoad(key)
	for id := key.From; id < key.To; id++ {
		name, err := c.names.Get(ctx, id)
		if err != nil {
			return nil, err
		}
		list = append(list, name)
	}
	return list, nil
}

// wantLoads gets all values, and checks which keys were loaded for that, in their order.
func (c *catalog) wantLoads(want string) {
	t := c.t
	t.Helper()
	list, err := c.lists.Get(t.Context(), span{0, 2})
	if !slices.Equal(list, []string{"név 0", "név 1"}) || err != nil {
		t.Errorf("the list is %q, %v", list, err)
	}
	if name, err := c.names.Get(t.Context(), 7); name != "név 7" || err != nil {
		t.Errorf("the name is %q, %v", name, err)
	}
	if name, err := c.names.Get(t.Context(), missingFrom); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("the missing name is %q, %v", name, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := strings.Join(c.loads, ", "); got != want {
		t.Errorf("loaded %q, want %q", got, want)
	}
	c.loads = nil
}

const allLoads = "{0 2}, 0, 1, 7, 1000"

func TestStoredValuesAreRestoredWithTheirTagsAndTTLs(t *testing.T) {
	longUnderRace(t)
	today := *saveTo
	if today == "" {
		today = t.TempDir()
	}
	synctest.Test(t, func(t *testing.T) {
		c := openCatalog(t, today)
		c.wantLoads(allLoads)
		if err := c.node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
	})

	ctx := context.Background() // the channel of another context would lie outside of the bubbles
	changes := []struct {
		name  string
		apply func(*catalog) error
		loads string
	}{
		{"a key is removed", func(c *catalog) error { return c.lists.Remove(ctx, span{0, 2}) }, "{0 2}"},
		{"a part is removed", func(c *catalog) error { return c.names.Remove(ctx, 1) }, "{0 2}, 1"},
		{"a missing key is removed", func(c *catalog) error { return c.names.Remove(ctx, missingFrom) }, "1000"},
		{"a tag is removed", func(c *catalog) error { return c.tags.Remove(ctx, "lists") }, "{0 2}"},
		{"a long tag is removed", func(c *catalog) error { return c.tags.Remove(ctx, longTag) }, "{0 2}"},
		{"a cache is purged", func(c *catalog) error { return c.names.Purge(ctx) }, allLoads},
		{"the TTL nearly ends", func(*catalog) error { time.Sleep(58 * time.Minute); return nil }, ""},
		{"the TTL ends", func(*catalog) error { time.Sleep(59*time.Minute + time.Second); return nil }, allLoads},
	}
	for i, saved := range append(slices.Clone(storedSnapshots), today) {
		tried := changes
		if i > 0 { // an hour of simulated time is slow
			tried = testenv.First(len(changes)-2, changes)
		}
		for _, change := range tried {
			t.Run(filepath.Base(saved)+"/"+change.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					time.Sleep(time.Minute) // each bubble starts at the time of the snapshots
					c := openCatalog(t, copyOf(t, saved))
					c.wantLoads("")
					if err := change.apply(c); err != nil {
						t.Fatal(err)
					}
					c.wantLoads(change.loads)
				})
			})
		}
	}
}

// copyOf copies a snapshot directory, because a node renames the files that it restores.
func copyOf(t *testing.T, saved string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(saved)); err != nil {
		t.Fatal(err)
	}
	return dir
}
