package groupcache_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	real "github.com/golang/groupcache"

	"github.com/p2pcache/p2pcache/node/groupcache"
)

// keys that a careless path would change, and others. Groupcache's server reads a space as a plus,
// so no key has one.
func keys() []string {
	all := []string{"", "a+b", "a/b", "a//b", "/a", "a/", "100%", "%2F", "ü", "\xff\x00", "a?b=c&d", "a#b", "../x", strings.Repeat("k", 1000)}
	for i := range 100 {
		all = append(all, fmt.Sprint("key", i))
	}
	return all
}

// Each package can have one pool in a process. Both have default options, as in a program whose
// processes are replaced one by one.
func TestGroupcacheAndOurPoolsInteroperate(t *testing.T) {
	their, our := httptest.NewUnstartedServer(nil), httptest.NewUnstartedServer(nil)
	theirURL, ourURL := "http://"+their.Listener.Addr().String(), "http://"+our.Listener.Addr().String()
	theirPool, ourPool := real.NewHTTPPoolOpts(theirURL, nil), groupcache.NewHTTPPoolOpts(ourURL, nil)
	their.Config.Handler, our.Config.Handler = theirPool, ourPool
	for _, server := range []*httptest.Server{their, our} {
		server.Start()
		t.Cleanup(server.Close)
	}
	for name, test := range map[string]struct{ theirs, ours []string }{
		"both know both":                 {[]string{theirURL, ourURL}, []string{ourURL, theirURL}},
		"each names the other":           {[]string{ourURL}, []string{theirURL}},
		"ours names both, theirs ours":   {[]string{ourURL}, []string{ourURL, theirURL}},
		"theirs names both, ours theirs": {[]string{theirURL, ourURL}, []string{theirURL}},
		"ours names both, theirs itself": {[]string{theirURL}, []string{ourURL, theirURL}},
	} {
		t.Run(name, func(t *testing.T) {
			theirPool.Set(test.theirs...)
			ourPool.Set(test.ours...)
			var loads atomic.Int64
			theirGroup := real.NewGroup(name, 1<<20, real.GetterFunc(func(_ context.Context, key string, dest real.Sink) error {
				loads.Add(1)
				return dest.SetString("<" + key + ">")
			}))
			ourGroup := groupcache.NewGroup(name, 1<<20, groupcache.GetterFunc(func(_ context.Context, key string, dest groupcache.Sink) error {
				loads.Add(1)
				return dest.SetString("<" + key + ">")
			}))
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			for _, key := range keys() {
				var a, b string
				errA := ourGroup.Get(ctx, key, groupcache.StringSink(&a))
				errB := theirGroup.Get(ctx, key, real.StringSink(&b))
				if want := "<" + key + ">"; a != want || b != want || errA != nil || errB != nil {
					t.Fatalf("key %.20q: ours got %.20q, %v; theirs %.20q, %v", key, a, errA, b, errB)
				}
			}
			if s := &ourGroup.Stats; s.PeerLoads == 0 || s.PeerErrors != 0 || s.ServerRequests.Get() != theirGroup.Stats.PeerLoads.Get() {
				t.Errorf("ours has counted %+v, theirs %+v", *s, theirGroup.Stats)
			}
			if s := &theirGroup.Stats; s.PeerErrors != 0 {
				t.Errorf("theirs has counted %+v", *s)
			}
			if n := int(loads.Load()); n < len(keys()) || n >= 2*len(keys()) {
				t.Errorf("%d loads of %d keys", n, len(keys()))
			}
			before := loads.Load()
			for _, key := range keys() {
				if err := ourGroup.Get(ctx, key, groupcache.StringSink(new(string))); err != nil {
					t.Fatal(err)
				}
			}
			if n := loads.Load() - before; n != 0 {
				t.Errorf("%d more loads", n)
			}
			member, _ := ourPool.Node().Group(name)
			if err := member.Remove(ctx, "key0"); err == nil {
				t.Error("Remove has succeeded, although golang/groupcache may have the key")
			}
		})
	}
}
