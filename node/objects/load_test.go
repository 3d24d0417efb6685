package objects_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestChunksOutliveTheirInfoOnlyIfTheyHaveAVersion(t *testing.T) {
	for version, loaded := range map[string]int{"1": 0, "": 3 * chunk} {
		synctest.Test(t, func(t *testing.T) {
			var b bucket
			data, cfg := b.put("a", version, content(1, 3*chunk)), b.config()
			cfg.TTL = time.Minute
			g := alone(t, cfg)
			wantContent(t, g, "a", data)
			wantContent(t, g, "a", data)
			b.wantAsked(t, 1, len(data))
			time.Sleep(testenv.Size(2*time.Hour, 48*time.Hour))
			wantContent(t, g, "a", data)
			b.wantAsked(t, 1, loaded)
		})
	}
}

func TestStatCanRevalidateAndGiveTheHead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		data, cfg := b.put("a", "1", content(1, 3*chunk)), b.config()
		cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
			objects.SetTTL(ctx, time.Second)
			if previous, ok := objects.Previous(ctx); ok {
				return previous, nil
			}
			objects.SetHead(ctx, data[:chunk+10])
			return b.stat(ctx, key)
		}
		g := alone(t, cfg)
		for range 3 {
			wantContent(t, g, "a", data)
			time.Sleep(time.Minute)
		}
		if b.wantAsked(t, 1, 2*chunk-10); g.Parts().Stats().OriginLoads != 5 {
			t.Errorf("%d loads, want 3 Infos and 2 chunks", g.Parts().Stats().OriginLoads)
		}
	})
}

func TestNothingIsKeptOfAnObjectWithANegativeTTL(t *testing.T) {
	var b bucket
	data, cfg := b.put("a", "1", content(1, 3*chunk)), b.config()
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		objects.SetTTL(ctx, -1)
		return b.stat(ctx, key)
	}
	g := alone(t, cfg)
	if wantContent(t, g, "a", data); g.Parts().Stats().Owned.Entries != 0 {
		t.Errorf("%d parts are kept", g.Parts().Stats().Owned.Entries)
	}
}

func TestADeliveredObjectIsReadOnceAndAgainIfAChunkIsLost(t *testing.T) {
	var b bucket
	cfg := b.config()
	cfg.Stat = b.deliver
	groups := groupOn(t, cfg, nodetest.Start(t, 3)...)
	for _, size := range []int{0, 10, chunk, 20 * chunk, 20*chunk + 1} {
		data := b.put("a", "", content(1, size))
		groups[0].Remove(t.Context(), "a")
		for _, g := range groups {
			wantContent(t, g, "a", data)
		}
		b.wantAsked(t, 1, 0)
	}
	for seed, want := range map[byte]error{1: nil, 2: objects.ErrChanged} {
		b.put("a", "", content(1, 20*chunk))
		groups[0].Remove(t.Context(), "a")
		o := open(t, groups[0], "a")
		b.put("a", "", content(seed, 20*chunk))
		groups[0].Parts().RemovePrefix(t.Context(), "a\x001")
		if _, err := io.ReadAll(o); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
		b.wantAsked(t, 2, 0)
	}
}

func TestADeliveredObjectMustFit(t *testing.T) {
	var b bucket
	cfg := b.config()
	cfg.Stat, cfg.MaxBytes = b.deliver, 1<<20
	b.put("a", "", content(1, 1<<20+1))
	for _, g := range groupOn(t, cfg, nodetest.Start(t, 2)...) {
		if _, err := g.Open(t.Context(), "a"); !errors.Is(err, node.ErrTooLarge) || g.Parts().Stats().Owned.Entries > 0 {
			t.Errorf("%v, and %d parts are kept", err, g.Parts().Stats().Owned.Entries)
		}
	}
}

// The origin says no-cache, so each Info has expired on arrival, and only Previous returns it.
func TestAnExpiredInfoIsForgottenIfItsChunkIsLost(t *testing.T) {
	var b bucket
	data, cfg := b.put("a", "1", content(1, 20*chunk)), b.config()
	cfg.TTL = time.Nanosecond
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		if previous, ok := objects.Previous(ctx); ok {
			return previous, nil
		}
		return b.deliver(ctx, key)
	}
	g := alone(t, cfg)
	wantContent(t, g, "a", data)
	g.Parts().RemovePrefix(t.Context(), "a\x005000,")
	wantContent(t, g, "a", data)
	b.wantAsked(t, 2, 0)
}

func TestAStaleInfoIsForgottenIfItsVersionIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		cfg := b.config()
		cfg.TTL, cfg.StaleFor = time.Minute, time.Hour
		cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
			time.Sleep(time.Second)
			return b.stat(ctx, key)
		}
		g := alone(t, cfg)
		b.put("a", "1", content(1, chunk))
		old := open(t, g, "a")
		time.Sleep(2 * time.Minute)
		data := b.put("a", "2", content(2, chunk))
		if _, err := io.ReadAll(old); !errors.Is(err, objects.ErrChanged) {
			t.Errorf("a read of the old version: %v", err)
		}
		wantContent(t, g, "a", data)
		time.Sleep(time.Minute) // for the refresh
	})
}

func TestFullCacheServesOrRejectsDeliveredObject(t *testing.T) {
	const size = 1 << 20
	var b bucket
	cfg := b.config()
	cfg.Stat, cfg.MaxBytes, cfg.ChunkBytes = b.deliver, size, 8<<10
	g := alone(t, cfg)
	for i := range 60 {
		key := strconv.Itoa(i)
		data := b.put(key, "1", content(1, 25<<10))
		for range 4 {
			wantContent(t, g, key, data)
		}
	}
	b.stats = 0
	data := b.put("large", "1", content(1, size/2))
	if got, err := readAll(t.Context(), g, "large"); !bytes.Equal(got, data) && !errors.Is(err, node.ErrTooLarge) {
		t.Errorf("half of the cache: %d bytes, %v", len(got), err)
	}
	wantContent(t, g, "smaller", b.put("smaller", "1", content(1, size*3/10)))
	b.wantAsked(t, 2, 0)
}

func TestReadIsUsedIfStatIgnoresFailedDeliver(t *testing.T) {
	var b bucket
	data, cfg := b.put("a", "1", content(1, 3*chunk)), b.config()
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		objects.Deliver(ctx, iotest.ErrReader(io.ErrUnexpectedEOF), -1)
		return b.stat(ctx, key)
	}
	wantContent(t, alone(t, cfg), "a", data)
}
