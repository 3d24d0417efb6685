package transport_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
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

// golang/groupcache's server takes every request for a Get, and would load the key.
func TestGroupcachesServersAreOnlySentGets(t *testing.T) {
	var asked atomic.Int64
	addr := strange(t, func(r *http.Request) string {
		if r.Header.Get("Upgrade") != "" {
			return "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"
		}
		asked.Add(1)
		return "HTTP/1.1 " + withLength("200 OK\r\nContent-Type: application/x-protobuf\r\n\r\n")
	})
	c := connect(t, transport.ClientConfig{Addr: addr, GroupcacheCompat: true})
	get := transport.Request{Group: "g", Key: "k", Peer: true}
	peek, set, remove := get, get, get
	peek.CachedOnly, set.Op, remove.Op = true, transport.Set, transport.Remove
	for _, r := range []transport.Request{peek, set, remove} {
		want := transport.Unavailable
		if r.Op == transport.Remove { // its sender would take Unavailable for success
			want = transport.Unsupported
		}
		if resp := must(t, c, r); resp.Code != want || !strings.Contains(resp.Text, "groupcache") {
			t.Errorf("operation %v: got %v %q", r.Op, resp.Code, resp.Text)
		}
	}
	must(t, c, get)
	if n := asked.Load(); n != 1 {
		t.Errorf("%d requests were sent, want 1", n)
	}
}
