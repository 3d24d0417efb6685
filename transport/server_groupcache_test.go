package transport_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

func TestAMemberIsServedUnderItsBasePath(t *testing.T) {
	for name, cfg := range map[string]transport.ClientConfig{"frames": {}, "plain": {Plain: true}} {
		t.Run(name, func(t *testing.T) {
			h, key := answer(tom), []byte("secret")
			s := transport.NewServer(transport.ServerConfig{Handler: h, BasePath: "/cache/", Key: key})
			direct := start(t, s)
			mux := http.NewServeMux() // which knows no other path
			mux.Handle("/cache/", s)
			front := httptest.NewServer(mux)
			t.Cleanup(front.Close)
			cfg.Key = key
			for path, addr := range map[string]string{"/cache/": front.Listener.Addr().String(), "": direct} {
				cfg.Addr, cfg.BasePath = addr, path
				resp := must(t, connect(t, cfg), transport.Request{Group: "g", Key: "a/b c", Peer: true})
				if r, _ := h.last(); r.Group != "g" || r.Key != "a/b c" || string(resp.Value) != string(tom.Value) {
					t.Errorf("under %q: got %q for %q of %q", cfg.BasePath, resp.Value, r.Key, r.Group)
				}
			}
		})
	}
}

func TestAGetOfGroupcacheIsMarked(t *testing.T) {
	h := answer(tom)
	addr := serve(t, transport.ServerConfig{Handler: h, GroupcacheCompat: true})
	for line, want := range map[string]bool{"X: y": true, "Accept: */*": false, "Gocache-Hop: 1": false} {
		curl(t, addr, "GET", "/_gocache/g/k", line)
		if r, _ := h.last(); r.Groupcache != want {
			t.Errorf("%q: marked %v, want %v", line, r.Groupcache, want)
		}
	}
}
