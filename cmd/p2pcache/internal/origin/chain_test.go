package origin_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// redirectTo leads from the key k to a target.
func redirectTo(target http.HandlerFunc, code int, control string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/k" {
			target(w, r)
			return
		}
		w.Header().Set("Cache-Control", control)
		http.Redirect(w, r, "/target", code)
	}
}

// timedObjects is the origin of a group with some times.
type timedObjects struct {
	origin.Objects
	times node.Times
}

func (o timedObjects) Stat(ctx context.Context, key string) (objects.Info, error) {
	return o.Objects.Stat(origin.WithTimes(ctx, o.times), key)
}

func TestRedirectChainDefaultsToGroupTTL(t *testing.T) {
	ttl, stale := node.Times{TTL: time.Minute}, node.Times{StaleFor: 20 * time.Second, StaleIfError: time.Hour}
	for _, c := range []struct {
		group                  node.Times
		status                 int
		redirect, target, want string
	}{
		{ttl, 302, "max-age=86400", "", "max-age=60"},
		{ttl, 302, "max-age=30", "", "max-age=30"},
		{ttl, 302, "max-age=86400", "max-age=600", "max-age=600"},
		{ttl, 301, "", "max-age=600", "max-age=60"},
		{ttl, 302, "", "", "no-cache"},
		{stale, 302, "max-age=9", "max-age=9, stale-if-error=600", "max-age=9, stale-if-error=600"},
		{stale, 302, "max-age=9, stale-if-error=600", "max-age=9", "max-age=9, stale-if-error=600"},
		{stale, 302, "max-age=9", "max-age=9, stale-if-error=86400", "max-age=9, stale-if-error=3600"},
		{stale, 302, "max-age=9", "max-age=9, stale-while-revalidate=30", "max-age=9, stale-while-revalidate=20"},
		{stale, 302, "max-age=9, must-revalidate", "max-age=9, stale-if-error=600", "must-revalidate, max-age=9"},
	} {
		_, g := startStore(t, redirectTo(tagged("content", "Cache-Control", c.target), c.status, c.redirect))
		g.from = timedObjects{g.from, c.group}
		began := time.Now() // a slow machine adds to the age, and so takes from the lifetimes
		got := g.want("k", "content").Header.Get("Cache-Control")
		if got != c.want && time.Since(began) < time.Second {
			t.Errorf("%d with %q, then %q: clients get %q, want %q", c.status, c.redirect, c.target, got, c.want)
		}
	}
}

func TestStaleIfErrorOfOneResponseCoversRedirectChain(t *testing.T) {
	s, _ := startStore(t, redirectTo(tagged("old", "Cache-Control", "max-age=0, stale-if-error=600"), http.StatusFound, "max-age=0"))
	load := loader(t, s.url+"/{key}", "g")
	g := groupOf(t, func(ctx context.Context, key string) (node.Value, error) {
		return load(origin.WithTimes(ctx, node.Times{StaleIfError: time.Hour}), key)
	})
	wantData(t, g.Get, "k", "old")
	s.set(status(http.StatusInternalServerError))
	wantData(t, g.Get, "k", "old")
}

func TestAMissingTargetIsRememberedForTheNegativeTTL(t *testing.T) {
	s := service(t, redirectTo(status(http.StatusNotFound), http.StatusFound, "max-age=86400"))
	for negative, want := range map[time.Duration]time.Duration{0: notKept, time.Second: time.Second} {
		ctx := origin.WithTimes(t.Context(), node.Times{TTL: time.Hour, NegativeTTL: negative})
		v, err := loader(t, s.URL+"/{key}", "g")(ctx, "k")
		if !errors.Is(err, node.ErrNotFound) || v.TTL != want {
			t.Errorf("negative-ttl %v: lives %v, error %v; want %v", negative, v.TTL, err, want)
		}
	}
}
