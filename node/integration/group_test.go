package integration_test

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// FuzzAnyKey checks that every byte string can be a key, and comes back unchanged through every
// node.
func FuzzAnyKey(f *testing.F) {
	for _, key := range []string{
		"", "Tom", "/", "//", ".", "..", "../etc/passwd", "a/../b", "a+b", "a b", "%", "%2F", "?q=1#f", "\x00", "\xff\xfe", "\r\n", "Ünï",
		strings.Repeat("\x80/", node.DefaultMaxKeyBytes/2),
	} {
		f.Add(key)
	}
	nodes := nodetest.Start(f, 3)
	o := echo()
	groups := nodetest.Group(f, nodes, "any / group?", node.GroupConfig{Load: o.load, MaxBytes: 1 << 20})
	f.Fuzz(func(t *testing.T, key string) {
		if len(key) > node.DefaultMaxKeyBytes {
			key = key[:node.DefaultMaxKeyBytes]
		}
		for _, g := range groups {
			mustGet(t, g, key, key)
		}
		value := append([]byte("set:"), key...)
		if err := groups[len(key)%3].Set(t.Context(), key, node.Value{Data: value}); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			c, err := node.NewClient(node.ClientConfig{Server: n.Self().HTTPAddr})
			if err != nil {
				t.Fatal(err)
			}
			v, err := c.Get(t.Context(), "any / group?", key)
			if err != nil || !bytes.Equal(v.Data, value) {
				t.Errorf("through %s: %q, %v; want %q", n.Self().Name, v, err, value)
			}
			c.Close()
		}
		mustRemove(t, groups[0], key)
	})
	f.Cleanup(func() {
		if err := nodes[0].Close(); err != nil && !errors.Is(err, node.ErrClosed) {
			f.Error(err)
		}
	})
}

func TestAClosedGroupRefusesEverything(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		keys := testKeys(50)
		wantMany(t, groups[0], keys)
		if err := errors.Join(groups[0].Close(), groups[0].Close()); err != nil {
			t.Fatal(err)
		}
		for what, err := range map[string]error{
			"Get":     second(groups[0].Get(t.Context(), keys[0])),
			"GetMany": second(groups[0].GetMany(t.Context(), keys)),
			"Set":     groups[0].Set(t.Context(), keys[0], node.Value{}),
			"Remove":  groups[0].Remove(t.Context(), keys[0]),
			"Purge":   groups[0].Purge(t.Context()),
		} {
			if !errors.Is(err, node.ErrClosed) {
				t.Errorf("%s: %v, want ErrClosed", what, err)
			}
		}
		if s := groups[0].Stats(); s.Owned.Entries != 0 || s.Hot.Entries != 0 {
			t.Errorf("it still holds %v and %v", s.Owned, s.Hot)
		}
	})
}

func TestTheNextOwnersAnswerForAClosedGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 50)
		wantMany(t, groups[1], keys)
		if err := groups[0].Close(); err != nil {
			t.Fatal(err)
		}
		for _, g := range groups[1:] {
			wantMany(t, g, keys)
			mustGet(t, g, keys[0], keys[0])
		}
		if n := o.calls.Load(); n != int64(2*len(keys)) {
			t.Errorf("%d loads of %d keys, want two of each: before Close and after it", n, len(keys))
		}
		if err := groups[1].Remove(t.Context(), keys...); err != nil {
			t.Errorf("a member without the group keeps others from writing: %v", err)
		}
		again, err := nodes[0].NewGroup("scores", node.GroupConfig{Load: o.load})
		if err != nil {
			t.Fatal(err)
		}
		wantMany(t, again, keys)
	})
}

func TestCloseWaitsForTheLoadsOfTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Second)
		}})
		go wantGet(t, g, "Tom", "Tom")
		synctest.Wait()
		began := time.Now()
		go func() {
			time.Sleep(time.Second / 2)
			if _, err := g.Get(t.Context(), "Jack"); !errors.Is(err, node.ErrClosed) {
				t.Errorf("a load that begins during Close: %v, want ErrClosed", err)
			}
		}()
		if err := g.Close(); err != nil || time.Since(began) != time.Second {
			t.Errorf("Close returned %v after %v, want nil after the load", err, time.Since(began))
		}
		synctest.Wait()
	})
}

func TestAClosedGroupLeavesNoMemoryBehind(t *testing.T) {
	n := newNode(t, node.Config{})
	closed := func() weak.Pointer[node.Group] {
		g := newGroup(t, n, "scores", node.GroupConfig{Load: echo().load})
		mustGet(t, g, "Tom", "Tom")
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
		return weak.Make(g)
	}()
	waitFor(t, "the group's memory is free", func() bool { runtime.GC(); return closed.Value() == nil })
}

const (
	fullBytes    = 512 << 10
	pageBytes    = 1000
	fullCapacity = fullBytes / pageBytes
)

// pages is a group in which each key can be loaded.
var pages = node.GroupConfig{
	MaxBytes: fullBytes, HotTTL: -1,
	Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, pageBytes)}, nil
	},
}

// crawler loops over one and a half times as many keys as a group holds.
type crawler struct{ next int }

func (c *crawler) crawl(t *testing.T, g *node.Group, gets int) {
	t.Helper()
	for range gets {
		c.next++
		if _, err := g.Get(t.Context(), "page"+strconv.Itoa(c.next%(fullCapacity*3/2))); err != nil {
			t.Fatal(err)
		}
	}
}

func wantHeld(t *testing.T, keys []string, groups ...*node.Group) {
	t.Helper()
	for i, g := range groups {
		for _, key := range keys {
			if _, ok := hook.Of(g).Held(key); !ok {
				t.Fatalf("member %d has evicted %q", i, key)
			}
		}
	}
}

func TestFullGroupKeepsWritesOnAllReplicas(t *testing.T) {
	session := bytes.Repeat([]byte("s"), pageBytes)
	for name, write := range testenv.Only(map[string]func(context.Context, *node.Group, string) error{
		"Set": func(ctx context.Context, g *node.Group, key string) error {
			return g.Set(ctx, key, node.Value{Data: session})
		},
		"Update": func(ctx context.Context, g *node.Group, key string) error {
			return second(g.Update(ctx, key, node.Update{Op: node.Add, Data: session}))
		},
	}, "Set") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				cfg := pages
				cfg.Replicas = 2
				groups := nodetest.Group(t, s.start(2), "pages", cfg)
				var c crawler
				c.crawl(t, groups[0], 10*fullCapacity)
				keys := testKeys(fullCapacity / 4)
				for _, key := range keys {
					if err := write(t.Context(), groups[0], key); err != nil {
						t.Fatal(err)
					}
				}
				c.crawl(t, groups[0], fullCapacity/20)
				wantHeld(t, keys, groups...)
			})
		})
	}
}

func TestFullGroupKeepsHandedOffWrites(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "pages", pages)
		for _, key := range ownedBy(nodes[0], "pages", 4*fullCapacity) {
			for range 4 {
				if _, err := groups[0].Get(t.Context(), key); err != nil {
					t.Fatal(err)
				}
			}
		}
		keys := ownedBy(nodes[1], "pages", fullCapacity/4)
		for _, key := range keys {
			mustSet(t, groups[1], key, string(make([]byte, pageBytes)))
		}
		mustLeave(t, nodes[1])
		wantHeld(t, keys, groups[0])
	})
}

// liveHeap returns the size of the heap after a garbage collection.
func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestTheMemoryOfAGroupGrowsWithItsUse(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures memory")
	const groups = 500
	for _, test := range []struct {
		name           string
		maxBytes, most int64
		keys           int
	}{
		{"empty", 64 << 30, 20 << 10, 0},
		{"ten keys", node.DefaultMaxBytes, 64 << 10, 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := newNode(t, node.Config{})
			before := liveHeap()
			for i := range groups {
				g := newGroup(t, n, strconv.Itoa(i), node.GroupConfig{MaxBytes: test.maxBytes, Load: echo().load})
				mustEcho(t, g, testKeys(test.keys))
			}
			if each := (liveHeap() - before) / groups; each > test.most {
				t.Errorf("a group takes %d bytes, want at most %d", each, test.most)
			}
		})
	}
}

func TestAGroupKeepsToMaxBytesAfterManyWrites(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures memory")
	const fixed = 128 << 10 // the shards, and the smallest tables and log
	listening := node.Config{Listen: "127.0.0.1:0"}
	for _, test := range []struct {
		name  string
		node  node.Config
		group node.GroupConfig
	}{
		{"alone", node.Config{}, node.GroupConfig{MaxBytes: 1 << 20}},
		{"with a log", listening, node.GroupConfig{MaxBytes: 1 << 20}},
		{"tiny", listening, node.GroupConfig{MaxBytes: 4 << 10}},
		{"large", listening, node.GroupConfig{MaxBytes: 8 << 20}},
		{"with a lagging origin", listening, node.GroupConfig{
			MaxBytes: 8 << 20, Load: echo().load, OriginLag: time.Minute,
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := newNode(t, test.node)
			mustSet(t, newGroup(t, n, "first", test.group), "k", "v") // what the node allocates only once
			before := liveHeap()
			g := newGroup(t, n, "busy", test.group)
			writes := testenv.Size(20_000, 100_000)
			value := node.Value{Data: make([]byte, 50)}
			for i := range writes {
				if err := g.Set(t.Context(), strconv.Itoa(i), value); err != nil {
					t.Fatal(err)
				}
			}
			taken := liveHeap() - before
			t.Logf("a group of %d KiB takes %d KiB", test.group.MaxBytes>>10, taken>>10)
			if taken > test.group.MaxBytes+fixed {
				t.Error("that is too much")
			}
			mustGet(t, g, strconv.Itoa(writes-1), string(value.Data))
		})
	}
}

// TestAnUnusedGroupTakesLittleMemory protects nodes with thousands of groups from memory that each
// group takes even if it is unused, and from work that grows with the square of their number.
// Simulated time fixes the number of views that announce the groups, each of which lists them all.
func TestAnUnusedGroupTakesLittleMemory(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const groups = 1000
		n, names := s.start(1)[0], testKeys(groups)
		allocatedForEach := func(work func()) uint64 {
			var before, after runtime.MemStats
			settle()
			runtime.ReadMemStats(&before)
			work()
			runtime.ReadMemStats(&after)
			return (after.TotalAlloc - before.TotalAlloc) / groups
		}
		made := allocatedForEach(func() {
			for _, name := range names {
				if _, err := n.NewGroup(name, node.GroupConfig{}); err != nil {
					t.Fatal(err)
				}
			}
		})
		counted := allocatedForEach(func() { n.Stats() })
		if made > 18<<10 || counted > 6<<10 {
			t.Errorf("a group of 64 MiB that holds nothing takes %d bytes, and its statistics %d", made, counted)
		}
	})
}

// The log and the tombstones of the writes take more than the new size.
func TestAShrunkGroupKeepsItsUsedEntries(t *testing.T) {
	const size = 256 << 10
	g := nodetest.Group(t, nodetest.Start(t, 1), "g", node.GroupConfig{OriginLag: time.Minute, Load: nothing})[0]
	keys := testKeys(30_000)
	for _, key := range keys {
		mustSet(t, g, key, key)
	}
	for range 3 {
		wantMany(t, g, keys[:100])
	}
	for _, bad := range []int64{-1, 0, 100} {
		if err := g.Resize(bad); err == nil || g.Stats().MaxBytes != node.DefaultMaxBytes {
			t.Errorf("Resize(%d) = %v, and MaxBytes is %d", bad, err, g.Stats().MaxBytes)
		}
	}
	if err := g.Resize(size); err != nil {
		t.Fatal(err)
	}
	if s := g.Stats(); s.MaxBytes != size || s.Owned.Bytes > size || s.Owned.Bytes < size/3 {
		t.Errorf("the group holds %d of %d bytes, want most of %d", s.Owned.Bytes, s.MaxBytes, size)
	}
	wantMany(t, g, keys[:100])
	large := node.Value{Data: make([]byte, size)}
	if err := g.Set(t.Context(), "large", large); !errors.Is(err, node.ErrTooLarge) || !strings.Contains(err.Error(), "(262144 bytes)") {
		t.Errorf("Set = %v, want an error with the new size", err)
	}
	if err := errors.Join(g.Resize(100*size), g.Set(t.Context(), "large", large), g.Close()); err != nil {
		t.Error(err)
	}
	if err := g.Resize(size); !errors.Is(err, node.ErrClosed) {
		t.Errorf("Resize after Close = %v", err)
	}
}

func TestNewTimesApplyOnlyToNewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: echo().load, TTL: time.Minute, StaleFor: time.Hour})
		mustGet(t, g, "old", "old")
		times := g.Stats().Times
		times.TTL, times.NegativeTTL, times.StaleFor = time.Hour, time.Second, time.Second
		if err := g.SetTimes(times); err != nil {
			t.Fatal(err)
		}
		if err := g.SetTimes(node.Times{Jitter: -1}); err == nil || g.Stats().Times != times {
			t.Errorf("a negative time gives %v, and leaves %+v", err, g.Stats().Times)
		}
		for key, want := range map[string]time.Duration{"old": time.Minute, "new": time.Hour} {
			if v, err := g.Get(t.Context(), key); err != nil || v.TTL != want {
				t.Errorf("%s lives for %v, %v; want %v", key, v.TTL, err, want)
			}
		}
	})
}

func TestNewStaleForAppliesToLaterEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: echo().load, TTL: time.Minute})
		store := func(name string) {
			mustGet(t, g, "loaded "+name, "loaded "+name)
			mustSet(t, g, "set "+name, "v")
		}
		store("before")
		mustSetTimes(t, g, node.Times{TTL: time.Minute, StaleFor: time.Hour})
		store("between")
		mustSetTimes(t, g, node.Times{TTL: time.Minute, StaleFor: time.Second})
		store("after")
		time.Sleep(2 * time.Minute)
		for name, want := range map[string]node.Source{"before": "", "between": node.SourceStale, "after": ""} {
			for _, key := range []string{"loaded " + name, "set " + name} {
				if held, _ := hook.Of(g).Held(key); node.Source(held.From) != want {
					t.Errorf("%q is held as %q, want %q", key, held.From, want)
				}
			}
		}
	})
}

func TestANewLoadTimeoutAppliesToLaterLoadsOnAllMembers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			select {
			case <-time.After(15 * time.Second):
				return node.Value{Data: []byte(key)}, nil
			case <-ctx.Done():
				return node.Value{}, ctx.Err()
			}
		}})
		key := ownedBy(nodes[0], "scores", 1)[0]
		if _, err := groups[1].Get(t.Context(), key); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with the default timeout: %v", err)
		}
		time.Sleep(time.Minute)
		for _, g := range groups {
			mustSetTimes(t, g, node.Times{LoadTimeout: time.Minute})
		}
		mustGet(t, groups[1], key, key)
	})
}

func TestANewHotTTLEndsTheCopies(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		mustBorrow(t, groups[1], key, "v")
		mustSetTimes(t, groups[1], node.Times{HotTTL: -1})
		mustGet(t, groups[1], key, "v")
		if held, ok := hook.Of(groups[1]).Held(key); ok {
			t.Errorf("without copies, the member holds %+v", held)
		}
		mustSetTimes(t, groups[1], node.Times{HotTTL: time.Second})
		mustBorrow(t, groups[1], key, "v")
		mustSet(t, groups[0], key, "new")
		mustGet(t, groups[1], key, "new")
	})
}

func mustSetTimes(t *testing.T, g *node.Group, times node.Times) {
	t.Helper()
	if err := g.SetTimes(times); err != nil {
		t.Fatal(err)
	}
}

func TestNewGroupRefusesTheNamesOfServices(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.start(1)[0]
		for _, name := range []string{"\x00member", "\x00view", "\x00snapshot", "\x00lend", "\x00load", "\x00mail"} {
			_, err := n.NewGroup(name, node.GroupConfig{})
			for _, err := range []error{err, node.CheckGroup(name, node.GroupConfig{})} {
				if err == nil || !strings.Contains(err.Error(), "reserved") {
					t.Errorf("%q: got %v", name, err)
				}
			}
		}
		if _, err := n.NewGroup("\x00scores", node.GroupConfig{}); err != nil {
			t.Errorf("another name with a zero byte: %v", err)
		}
	})
}
