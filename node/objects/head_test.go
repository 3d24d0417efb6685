package objects_test

import (
	"bytes"
	"context"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// overHead is the length of a chunk that is too long to be kept with an Info.
const overHead = 100 << 10

// withHeads returns a config whose Stat brings the first chunk if that is wanted, and counts these.
func (b *bucket) withHeads(heads *atomic.Int64) objects.Config {
	cfg := b.config()
	cfg.ChunkBytes = overHead
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		o, err := b.find(key, &b.stats, 1)
		if length, wanted := objects.HeadBytes(ctx); wanted {
			heads.Add(1)
			objects.SetHead(ctx, o.data[:min(length, len(o.data))])
		}
		return o.Info, err
	}
	return cfg
}

func TestTheFirstChunkComesWithTheInfo(t *testing.T) {
	var b bucket
	groups := groupOn(t, b.withHeads(new(atomic.Int64)), nodetest.Start(t, 3)...)
	for i, size := range []int{10, overHead - 1, overHead, 3 * overHead} {
		key := strconv.Itoa(i)
		data := b.put(key, "1", content(1, size))
		for _, g := range groups {
			wantContent(t, g, key, data)
		}
		b.wantAsked(t, 1, max(0, size-overHead))
	}
}

func TestLostFirstChunkIsRereadOrFoundChanged(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	g := groupOn(t, b.withHeads(new(atomic.Int64)), n)[0]
	data := b.put("a", "1", content(1, overHead))
	wantContent(t, g, "a", data)
	g.Parts().RemovePrefix(t.Context(), "a\x000,")
	wantContent(t, g, "a", data)
	b.wantAsked(t, 1, overHead)

	g.Parts().RemovePrefix(t.Context(), "a\x000,")
	data = b.put("a", "2", content(2, overHead))
	if got := ask(t, n, http.MethodGet, "a"); !bytes.Equal(got.body, data) {
		t.Errorf("status %d with %d bytes, want the new version", got.StatusCode, len(got.body))
	}
}

func TestARemovalDuringStatHidesItsFirstChunk(t *testing.T) {
	var b bucket
	var g *objects.Group
	var removed atomic.Bool
	cfg, next := b.withHeads(new(atomic.Int64)), content(2, overHead)
	stat := cfg.Stat
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		info, err := stat(ctx, key)
		if !removed.Swap(true) {
			b.put(key, "1", next)
			g.Remove(t.Context(), key)
		}
		return info, err
	}
	g = alone(t, cfg)
	b.put("a", "1", content(1, overHead))
	open(t, g, "a")
	wantContent(t, g, "a", next)
}

func TestTheFirstChunkIsWantedOnlyByRequestsThatNeedIt(t *testing.T) {
	var b bucket
	var heads atomic.Int64
	nodes := nodetest.Start(t, 2)
	groups := groupOn(t, b.withHeads(&heads), nodes...)
	b.put("a", "1", content(1, 3*overHead))
	for _, c := range []struct {
		method, ranges string
		heads          int64
	}{
		{"GET", "", 1}, {"GET", "bytes=0-", 1}, {"GET", "bytes=200000-200001, 5-6", 1},
		{"HEAD", "", 0}, {"GET", "bytes=200000-", 0}, {"GET", "bytes=-5", 0},
	} {
		for _, n := range nodes {
			groups[0].Remove(t.Context(), "a")
			if ask(t, n, c.method, "a", "Range", c.ranges); heads.Swap(0) != c.heads {
				t.Errorf("%s %q: want the first chunk %d times", c.method, c.ranges, c.heads)
			}
		}
	}
}
