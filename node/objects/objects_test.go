package objects_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const chunk = 1000

// bucket is an origin that counts what it is asked.
type bucket struct {
	mu           sync.Mutex
	objects      map[string]stored
	stats, bytes int
	delay        time.Duration // of a Read
}

type stored struct {
	objects.Info
	data []byte
}

// content returns bytes that differ for each seed.
func content(seed byte, length int) []byte {
	data := make([]byte, length)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func (b *bucket) put(key, version string, data []byte, header ...string) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	info := objects.Info{Size: int64(len(data)), Version: version}
	for i := 0; i < len(header); i += 2 {
		if info.Header == nil {
			info.Header = http.Header{}
		}
		info.Header.Add(header[i], header[i+1])
	}
	if b.objects == nil {
		b.objects = map[string]stored{}
	}
	b.objects[key] = stored{info, data}
	return data
}

func (b *bucket) find(key string, count *int, n int) (stored, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*count += n
	o, ok := b.objects[key]
	if !ok {
		return o, node.ErrNotFound
	}
	return o, nil
}

func (b *bucket) stat(_ context.Context, key string) (objects.Info, error) {
	o, err := b.find(key, &b.stats, 1)
	return o.Info, err
}

func (b *bucket) read(_ context.Context, key, version string, p []byte, offset int64) error {
	time.Sleep(b.delay)
	o, err := b.find(key, &b.bytes, len(p))
	if err != nil || o.Version != version {
		return objects.ErrChanged
	}
	copy(p, o.data[offset:])
	return nil
}

// deliver is the Stat of an origin that sends only whole objects.
func (b *bucket) deliver(ctx context.Context, key string) (info objects.Info, err error) {
	o, err := b.find(key, &b.stats, 1)
	if err == nil {
		o.Size, err = objects.Deliver(ctx, bytes.NewReader(o.data), -1)
	}
	return o.Info, err
}

// wantAsked checks the calls of Stat and the bytes that were read since the last check.
func (b *bucket) wantAsked(t *testing.T, stats, bytes int) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stats != stats || b.bytes != bytes {
		t.Errorf("the origin had %d Stats and sent %d bytes, want %d and %d", b.stats, b.bytes, stats, bytes)
	}
	b.stats, b.bytes = 0, 0
}

func (b *bucket) config() objects.Config {
	return objects.Config{ChunkBytes: chunk, Stat: b.stat, Read: b.read}
}

func groupOn(t *testing.T, cfg objects.Config, nodes ...*node.Node) (groups []*objects.Group) {
	t.Helper()
	for _, n := range nodes {
		g, err := objects.NewGroup(n, "files", cfg)
		if err != nil {
			t.Fatal(err)
		}
		groups = append(groups, g)
	}
	return groups
}

// alone returns a group on a node without a network.
func alone(t *testing.T, cfg objects.Config) *objects.Group {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return groupOn(t, cfg, n)[0]
}

func open(t *testing.T, g *objects.Group, key string) *objects.Object {
	t.Helper()
	o, err := g.Open(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { o.Close() })
	return o
}

func readAll(ctx context.Context, g *objects.Group, key string) ([]byte, error) {
	o, err := g.Open(ctx, key)
	if err != nil {
		return nil, err
	}
	defer o.Close()
	return io.ReadAll(o)
}

func wantContent(t *testing.T, g *objects.Group, key string, want []byte) {
	t.Helper()
	if got, err := readAll(t.Context(), g, key); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%q: got %d bytes and %v, want %d others", key, len(got), err, len(want))
	}
}

func TestChunksSpreadOverAllMembersAndAreLoadedOnce(t *testing.T) {
	var b bucket
	data, cfg := b.put("film", "1", content(1, 200*chunk+1)), b.config()
	nodes := nodetest.Start(t, 3)
	groups := groupOn(t, cfg, nodes...)
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() { wantContent(t, groups[i%3], "film", data) })
	}
	all.Wait()
	b.wantAsked(t, 1, len(data))
	for i, g := range groups {
		held, _ := hook.Of(g.Parts()).Held("film")
		if owns := nodes[i].Owners("files", "film", 1)[0] == nodes[i].Self(); owns != (node.Source(held.From) == node.SourceLocal) {
			t.Errorf("a member is the owner: %v, and holds %+v", owns, held)
		}
		if owned := g.Parts().Stats().Owned.Entries; owned < 30 {
			t.Errorf("a member owns %d of 202 parts", owned)
		}
	}
}

func TestAnInfoIsTheSameOnAllMembers(t *testing.T) {
	var b bucket
	want := objects.Info{
		Size: 1 << 50, Version: "\x00,%\xff", ModTime: time.Date(2020, 1, 2, 3, 4, 5, 6, time.UTC),
		Header: http.Header{"Content-Disposition": {"attachment; filename=Caf\xe9"}, "Link": {"a", "b"}},
	}
	cfg := b.config()
	cfg.Stat = func(context.Context, string) (objects.Info, error) { return want, nil }
	for _, g := range groupOn(t, cfg, nodetest.Start(t, 2)...) {
		if got := open(t, g, "a").Info(); !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestAnyKeyIsAnObjectOfItsOwn(t *testing.T) {
	var b bucket
	g, keys := alone(t, b.config()), []string{"", "a", "a\x00,info", "a\x000,1000,,1", "a/b", strings.Repeat("k", node.DefaultMaxKeyBytes)}
	for i, key := range keys {
		wantContent(t, g, key, b.put(key, strings.Repeat("\x00", objects.MaxVersionBytes), content(byte(i), 2*chunk)))
	}
	if _, err := g.Open(t.Context(), keys[5]+"k"); !errors.Is(err, node.ErrTooLarge) {
		t.Errorf("a key that is too long: %v", err)
	}
	if _, err := g.Open(t.Context(), "b"); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("a missing key: %v", err)
	}
}

func TestRemoveIsFinalEvenIfTheVersionStays(t *testing.T) {
	var b bucket
	groups := groupOn(t, b.config(), nodetest.Start(t, 3)...)
	other := b.put("ab", "1", content(9, chunk))
	wantContent(t, groups[0], "ab", other)
	for round := range 3 {
		data := b.put("a", "1", content(byte(round), 20*chunk))
		if err := groups[round].Remove(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		for _, g := range groups {
			wantContent(t, g, "a", data)
		}
	}
	wantContent(t, groups[1], "ab", other)
	b.wantAsked(t, 4, 61*chunk)
}

// Writers, removers, a purge and readers share one key in a cache that has no room for it.
func TestNoReaderGetsTwoVersionsOrOneThatWasRemoved(t *testing.T) {
	const size = 100 * chunk
	versions := testenv.Size(6, 25)
	var b bucket
	cfg := b.config()
	cfg.MaxBytes = 64 << 10
	groups := groupOn(t, cfg, nodetest.Start(t, 3)...)
	write := func(version int) { b.put("a", strconv.Itoa(version), bytes.Repeat([]byte{byte(version)}, size)) }
	write(0)
	var mu sync.Mutex
	var readers sync.WaitGroup
	removedBelow := 0
	oldest := func() int { mu.Lock(); defer mu.Unlock(); return removedBelow }
	for i := range 6 {
		readers.Go(func() {
			for least := 0; least < versions; {
				least = oldest()
				data, err := readAll(t.Context(), groups[i%3], "a")
				if err != nil && !errors.Is(err, objects.ErrChanged) || len(data) > 0 && (int(data[0]) < least || bytes.Count(data, data[:1]) != len(data)) {
					t.Errorf("after the removal of versions below %d: %v, %v", least, data[:min(len(data), 1)], err)
					return
				}
			}
		})
	}
	for version := 1; version <= versions; version++ {
		write(version)
		g := groups[version%3]
		err := g.Remove(t.Context(), "a")
		if prefix := "ab"[:version%3]; prefix == "" {
			err = errors.Join(err, g.Parts().Purge(t.Context()))
		} else {
			err = errors.Join(err, g.Parts().RemovePrefix(t.Context(), prefix))
		}
		if err != nil {
			t.Error(err)
		}
		mu.Lock()
		removedBelow = version
		mu.Unlock()
		if got := open(t, groups[0], "a").Info().Version; got != strconv.Itoa(version) {
			t.Errorf("version %s after the removal for version %d", got, version)
		}
		wantContent(t, groups[0], "a", bytes.Repeat([]byte{byte(version)}, size))
	}
	readers.Wait()
}

func TestAWrongConfigIsRefused(t *testing.T) {
	n := nodetest.Start(t, 1)[0]
	for want, edit := range map[string]func(*objects.Config){
		"Stat and Read": func(c *objects.Config) { c.Read = nil },
		"must be nil":   func(c *objects.Config) { c.Gateway = &node.Gateway{} },
		"ChunkBytes":    func(c *objects.Config) { c.ChunkBytes = -1 },
		"TTL":           func(c *objects.Config) { c.TTL = -1 },
	} {
		cfg := new(bucket).config()
		edit(&cfg)
		if _, err := objects.NewGroup(n, "files", cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want an error about %s", err, want)
		}
	}
}

func TestNewTTLAppliesToInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		b.put("k", "v1", content(1, 3*chunk))
		g := alone(t, b.config())
		if err := g.SetTimes(node.Times{TTL: time.Minute}); err != nil {
			t.Fatal(err)
		}
		for _, sent := range []int{3 * chunk, 0} {
			if _, err := readAll(t.Context(), g, "k"); err != nil {
				t.Fatal(err)
			}
			b.wantAsked(t, 1, sent)
			time.Sleep(2 * time.Minute)
		}
	})
}

func TestMembersCompareTheTTLOfAnInfo(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	var b bucket
	g, err := objects.NewGroup(n, "g", objects.Config{GroupConfig: node.GroupConfig{TTL: time.Hour}, Stat: b.stat, Read: b.read})
	if err != nil {
		t.Fatal(err)
	}
	if got := hook.Of(n).GroupSettings()[0].TTL; got != time.Hour {
		t.Errorf("the TTL is %v, want 1h", got)
	}
	if got := g.Parts().Stats().Times.TTL; got != time.Hour {
		t.Errorf("Stats has the TTL %v, want 1h", got)
	}
	if err := g.SetTimes(node.Times{TTL: time.Minute}); err != nil || hook.Of(n).GroupSettings()[0].TTL != time.Minute {
		t.Errorf("after SetTimes: %v, %v; want a TTL of 1m", hook.Of(n).GroupSettings(), err)
	}
}
