package origin_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

const (
	chunkBytes  = 16 << 10
	objectBytes = 10*chunkBytes + 7
	groupBytes  = 4 << 20
)

// randomText returns the same text for the same seed.
func randomText(seed byte, length int) string {
	b := make([]byte, length)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return string(b)
}

var oldContent, newContent = randomText(1, objectBytes), randomText(2, objectBytes)

// objectGroup is a group that asks its origin at each Open, unless the origin gives a lifetime.
type objectGroup struct {
	*objects.Group
	t    *testing.T
	from origin.Objects
}

func objectsOf(t *testing.T, c origin.Config) *objectGroup {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	g := &objectGroup{t: t}
	g.use(c)
	g.Group, err = objects.NewGroup(n, "g", objects.Config{
		GroupConfig: node.GroupConfig{MaxBytes: groupBytes, TTL: time.Nanosecond}, ChunkBytes: chunkBytes, Query: c.ObjectsQuery(),
		Stat: func(ctx context.Context, key string) (objects.Info, error) { return g.from.Stat(ctx, key) },
		Read: func(ctx context.Context, key, version string, p []byte, offset int64) error {
			return g.from.Read(ctx, key, version, p, offset)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// use replaces the origin, as a reload does. No load may be running.
func (g *objectGroup) use(c origin.Config) {
	g.t.Helper()
	from, err := origin.New(c, zerolog.Nop())
	if err == nil {
		g.from, err = from.Objects("g")
	}
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *objectGroup) download(key string) (string, objects.Info, error) {
	o, err := g.Open(g.t.Context(), key)
	if err != nil {
		return "", objects.Info{}, err
	}
	defer o.Close()
	data, err := io.ReadAll(o)
	return string(data), o.Info(), err
}

func (g *objectGroup) want(key, content string) objects.Info {
	g.t.Helper()
	got, info, err := g.download(key)
	if err != nil || got != content {
		g.t.Fatalf("key %q: got %d bytes %.8q, %v; want %d bytes %.8q", key, len(got), got, err, len(content), content)
	}
	return info
}

func (g *objectGroup) wantError(want error, keys ...string) {
	g.t.Helper()
	for _, key := range keys {
		if got, _, err := g.download(key); !errors.Is(err, want) {
			g.t.Errorf("key %q: got %.20q, %v; want %v", key, got, err, want)
		}
	}
}

// wantFailure requires that the origin fails, and does not say that the key is missing.
func (g *objectGroup) wantFailure(key string) {
	g.t.Helper()
	if got, _, err := g.download(key); err == nil || errors.Is(err, node.ErrNotFound) {
		g.t.Errorf("key %q: got %.20q, %v; want a failure", key, got, err)
	}
}

// readAround reads the first chunk of an object, calls change, and reads the whole object.
func (g *objectGroup) readAround(key string, change func()) (string, error) {
	g.t.Helper()
	o, err := g.Open(g.t.Context(), key)
	if err != nil {
		g.t.Fatal(err)
	}
	defer o.Close()
	if _, err := o.ReadAt(make([]byte, 10), 0); err != nil {
		g.t.Fatal(err)
	}
	change()
	data, err := io.ReadAll(o)
	return string(data), err
}

// wantChanged requires that a download of oldContent notices a change, and has no other bytes.
func (g *objectGroup) wantChanged(key string, change func()) {
	g.t.Helper()
	if got, err := g.readAround(key, change); !errors.Is(err, objects.ErrChanged) || !strings.HasPrefix(oldContent, got) {
		g.t.Errorf("got %d bytes, %v; want a beginning of the old version, and ErrChanged", len(got), err)
	}
}

func TestOriginsWithoutObjectsSaySo(t *testing.T) {
	for _, spec := range []string{"none", "demo"} {
		from, err := origin.New(origin.Config{Spec: spec}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := from.Objects("g"); err == nil || !strings.Contains(err.Error(), `a group with the option "chunk" requires`) {
			t.Errorf("%s: got %v, want a refusal", spec, err)
		}
	}
}
