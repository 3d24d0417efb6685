package integration_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

type tenantKey struct{}

// tenantAndTrace returns what a loader finds in its context.
func tenantAndTrace(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	trace, _ := ctx.Value(traceKey{}).(string)
	return tenant + "/" + trace
}

func TestLoaderSeesOnlyTheTraceOfItsCaller(t *testing.T) {
	for _, members := range []int{1, 3} {
		simulate(t, func(t *testing.T, s simulation) {
			var loaded atomic.Int64
			load := func(ctx context.Context, key string) (node.Value, error) {
				loaded.Add(1)
				if got := tenantAndTrace(ctx); got != "/span" {
					t.Errorf("%d members: the load of %q sees %q, want only the trace", members, key, got)
				}
				return node.Value{}, nil
			}
			loadMany := func(ctx context.Context, keys []string) (map[string]node.Value, error) {
				values := make(map[string]node.Value)
				for _, key := range keys {
					values[key], _ = load(ctx, key)
				}
				return values, nil
			}
			g := nodetest.Group(t, s.start(members, tracing), "scores", node.GroupConfig{
				TTL: time.Minute, StaleFor: time.Hour, HotTTL: -1, Load: load, LoadMany: loadMany,
			})[0]
			ctx, keys := traced(context.WithValue(t.Context(), tenantKey{}, "acme"), "span"), testKeys(20)
			for round := range 2 { // the second one refreshes
				for _, key := range keys[:10] {
					if _, err := g.Get(ctx, key); err != nil {
						t.Error(err)
					}
				}
				if _, err := g.GetMany(ctx, keys[10:]); err != nil {
					t.Error(err)
				}
				time.Sleep(2 * time.Minute)
				if got, want := int(loaded.Load()), (round+1)*len(keys); got != want {
					t.Errorf("%d members: %d loads, want %d", members, got, want)
				}
			}
		})
	}
}

func TestMemoLoaderSeesOnlyTheTraceOfItsCallerUnlessItBypasses(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		tags, err := memo.NewTags(s.start(1, tracing)[0], node.GroupConfig{})
		if err != nil {
			t.Fatal(err)
		}
		ctx := traced(context.WithValue(t.Context(), tenantKey{}, "acme"), "span")
		for _, local := range []bool{false, true} {
			cache, err := memo.New(tags, fmt.Sprint("local-", local), memo.Config[int, string]{
				Local: local,
				Load:  func(ctx context.Context, _ int) (string, error) { return tenantAndTrace(ctx), nil },
			})
			if err != nil {
				t.Fatal(err)
			}
			for bypasses, want := range map[bool]string{false: "/span", true: "acme/span"} {
				tags.SetBypass(func(context.Context) bool { return bypasses })
				if got, err := cache.Get(ctx, 1); got != want {
					t.Errorf("Local is %v, bypass is %v: got %q, %v, want %q", local, bypasses, got, err, want)
				}
			}
		}
	})
}

// The tenant is in a header that RequestContext reads, or a middleware has put it in the context.
func TestLoaderSeesOnlyTheTraceOfAnHTTPRequest(t *testing.T) {
	n := newNode(t, node.Config{RequestContext: func(r *http.Request) context.Context {
		ctx := traced(r.Context(), r.Header.Get("Traceparent")+" "+r.Header.Get("Tracestate"))
		if tenant := r.Header.Get("Tenant"); tenant != "" {
			return context.WithValue(ctx, tenantKey{}, tenant)
		}
		return ctx
	}})
	newGroup(t, n, "scores", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
		return node.Value{Data: []byte(tenantAndTrace(ctx))}, nil
	}})
	ctx := context.WithValue(t.Context(), tenantKey{}, "of the middleware")
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/_gocache/scores/a", nil)
	r.RemoteAddr = "127.0.0.1:1"
	r.Header = http.Header{"Tenant": {"acme"}, "Traceparent": {"span"}, "Tracestate": {"a=1"}}
	reply := httptest.NewRecorder()
	n.Handler().ServeHTTP(reply, r)
	if got := reply.Body.String(); got != "/span a=1" {
		t.Errorf("the reply is %d %q, want only the trace", reply.Code, got)
	}
}
