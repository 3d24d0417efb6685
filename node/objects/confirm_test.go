package objects_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestReplyMissingChunkNeedsCurrentVersion(t *testing.T) {
	const size = 600 * chunk // more than are looked for at a time
	var b bucket
	nodes := nodetest.Start(t, 3)
	g := groupOn(t, b.config(), nodes...)[0]
	for i, c := range []struct {
		lost   int
		ranges string
	}{{599, ""}, {300, ""}, {1, ""}, {7, "bytes=5500-"}, {7, "bytes=0-99, 7000-7099"}} {
		key := strconv.Itoa(i)
		wantContent(t, g, key, b.put(key, "1", content(1, size), "Etag", `"1"`))
		g.Parts().RemovePrefix(t.Context(), key+"\x00"+strconv.Itoa(c.lost*chunk)+",")
		b.put(key, "2", content(2, size), "Etag", `"2"`)
		if got := ask(t, nodes[1], http.MethodGet, key, "Range", c.ranges); got.err != nil || got.Header.Get("Etag") != `"2"` {
			t.Errorf("%+v: status %d with %d bytes of version %s, %v", c, got.StatusCode, len(got.body), got.Header.Get("Etag"), got.err)
		}
	}
}

func TestRevalidationLoadsOnlyNeededData(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 3)
	groupOn(t, b.config(), nodes...)
	b.put("a", "1", content(1, 20*chunk))
	ask(t, nodes[0], http.MethodHead, "a")
	for _, n := range nodes {
		ask(t, n, http.MethodGet, "a", "Range", "bytes=1000-5999")
		ask(t, n, http.MethodGet, "a", "Range", "bytes=1000-1001,9000-9001")
	}
	b.wantAsked(t, 1, 6*chunk)
}

func TestAClientCanHaveTheVersionConfirmed(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 3)
	cfg := b.config()
	cfg.NegativeTTL = time.Hour
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		if strings.HasPrefix(key, "whole") {
			return b.deliver(ctx, key)
		}
		return b.stat(ctx, key)
	}
	groupOn(t, cfg, nodes...)
	for key, field := range map[string][]string{
		"a": {"Cache-Control", "no-cache"}, "b": {"Cache-Control", "no-transform, Max-Age=0"}, "c": {"Pragma", "no-cache"},
		"whole": {"Cache-Control", "no-cache"}, "published": {"Cache-Control", "no-cache"},
	} {
		if key != "published" {
			b.put(key, "1", content(1, 3*chunk))
		}
		old := ask(t, nodes[0], http.MethodGet, key).body
		current := b.put(key, "2", content(2, 3*chunk))
		if got := ask(t, nodes[1], http.MethodGet, key, "Cache-Control", "max-age=60"); !bytes.Equal(got.body, old) {
			t.Errorf("%s: a request that accepts the cached version did not get it", key)
		}
		got := ask(t, nodes[2], http.MethodGet, key, field...)
		if status := got.Header.Get("Cache-Status"); !bytes.Equal(got.body, current) || !strings.Contains(status, "fwd=request") {
			t.Errorf("%s: status %d and %q, want the current version", key, got.StatusCode, status)
		}
	}
}

func TestClientsHaveAnObjectConfirmedOnceASecond(t *testing.T) {
	var b bucket
	var stats atomic.Int64
	nodes := nodetest.Start(t, 3)
	cfg := b.config()
	cfg.Jitter, cfg.RefreshAhead, cfg.StaleFor = time.Hour, 0.5, time.Hour
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		if stats.Add(1) > 2 {
			return objects.Info{}, errors.New("the origin is down")
		}
		return b.stat(ctx, key)
	}
	groupOn(t, cfg, nodes...)
	data := b.put("a", "1", content(1, 3*chunk))
	if ask(t, nodes[0], http.MethodGet, "a", "Cache-Control", "no-cache"); stats.Load() != 1 {
		t.Errorf("a cold object had %d Stats", stats.Load())
	}
	began := time.Now()
	for i := 0; stats.Load() < 4 && time.Since(began) < time.Minute; i++ {
		if got := ask(t, nodes[i%3], http.MethodGet, "a", "Cache-Control", "no-cache"); !bytes.Equal(got.body, data) {
			t.Fatalf("status %d with %d bytes", got.StatusCode, len(got.body))
		}
		time.Sleep(10 * time.Millisecond)
	}
	if took := time.Since(began); took < 2*time.Second || took > time.Minute {
		t.Errorf("three confirmations within %v", took)
	}
	b.wantAsked(t, 2, len(data))
}

// The reply says that the origin has failed.
func TestFailedRevalidationServesCachedVersion(t *testing.T) {
	for name, stats := range map[string]int64{"at once": 1, "when it is asked for the content": 2} {
		var b bucket
		var asked atomic.Int64
		n, cfg := nodetest.Start(t, 1)[0], b.config()
		cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
			if asked.Add(1) > stats {
				return objects.Info{}, errors.New("the origin is down")
			}
			return b.deliver(ctx, key)
		}
		groupOn(t, cfg, n)
		data := b.put("a", "", content(1, 3*chunk))
		ask(t, n, http.MethodGet, "a")
		got := ask(t, n, http.MethodGet, "a", "Cache-Control", "no-cache")
		if status := got.Header.Get("Cache-Status"); !bytes.Equal(got.body, data) || status != `p2pcache; fwd=request; detail="unconfirmed"` {
			t.Errorf("%s: status %d and %q", name, got.StatusCode, status)
		}
	}
}

func TestARefusalDropsTheCachedObject(t *testing.T) {
	var b bucket
	var refuses atomic.Bool
	refusal := fmt.Errorf("403: %w", objects.ErrRefused)
	nodes := nodetest.Start(t, 3)
	cfg := b.config()
	cfg.TTL, cfg.StaleIfError = time.Hour, time.Hour
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		if key == "expired" {
			objects.SetTTL(ctx, time.Nanosecond)
		}
		if refuses.Load() {
			return objects.Info{}, refusal
		}
		return b.stat(ctx, key)
	}
	cfg.Read = func(ctx context.Context, key, version string, p []byte, offset int64) error {
		if refuses.Load() {
			return refusal
		}
		return b.read(ctx, key, version, p, offset)
	}
	groupOn(t, cfg, nodes...)
	for i, c := range []struct{ key, field, value string }{
		{"a", "Cache-Control", "no-cache"}, {"b", "Cache-Control", "no-cache"}, {"c", "Pragma", "no-cache"},
		{"expired", "Range", "bytes=0-9"}, {"lacking", "Range", "bytes=2000-"},
	} {
		refuses.Store(false)
		b.put(c.key, "1", content(1, 3*chunk))
		ask(t, nodes[0], http.MethodGet, c.key, "Range", "bytes=0-9")
		refuses.Store(true)
		first := ask(t, nodes[i%3], http.MethodGet, c.key, "Range", "bytes=0-9", c.field, c.value)
		next := ask(t, nodes[0], http.MethodGet, c.key, "Range", "bytes=0-9")
		if first.StatusCode != http.StatusBadGateway || next.StatusCode != http.StatusBadGateway {
			t.Errorf("%+v: status %d, and then %d; want 502", c, first.StatusCode, next.StatusCode)
		}
	}
}
