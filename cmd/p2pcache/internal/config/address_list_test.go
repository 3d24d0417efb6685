package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

func wantMemcached(t *testing.T, args []string, want ...string) {
	t.Helper()
	s, err := config.Read(args)
	if err != nil || !slices.Equal(s.Memcached.Addrs, want) {
		t.Errorf("%q: got %q, error %v; want %q", args, s.Memcached.Addrs, err, want)
	}
}

func TestMemcachedTakesAListFromAllPlaces(t *testing.T) {
	const port, socket = "127.0.0.1:11211", "/run/a.sock"
	wantMemcached(t, []string{"--memcached", port, "--memcached", socket, "--memcached", port}, port, socket)
	wantMemcached(t, []string{"--memcached", socket + ", [::1]:11211 ./b,"}, socket, "[::1]:11211", "./b")
	wantMemcached(t, []string{"--memcached", port, "--memcached", ""})
	list := []string{"--config", file(t, "c.yaml", "memcached: ["+port+", "+socket+"]")}
	wantMemcached(t, list, port, socket)
	t.Setenv("P2PCACHE_MEMCACHED", socket+","+port)
	wantMemcached(t, list, socket, port)
}

func TestMemcachedTakesASocketPathWithSeparators(t *testing.T) {
	const socket = "/run/my  cache/a,b;c.sock"
	wantMemcached(t, []string{"--memcached", socket}, socket)
	wantMemcached(t, []string{"--config", file(t, "c.yaml", "memcached: "+socket)}, socket)
	wantMemcached(t, []string{"--memcached", socket + ",:11211"}, socket, ":11211")
}

// FuzzMemcachedList checks that each address is a part of the text, in its order.
func FuzzMemcachedList(f *testing.F) {
	f.Add("/a b,:1; ./c")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := config.Read([]string{"--memcached=" + text})
		if err != nil {
			t.Fatal(err)
		}
		rest := text
		for _, addr := range s.Memcached.Addrs {
			_, after, found := strings.Cut(rest, addr)
			if !found || addr == "" {
				t.Fatalf("%q gives %q", text, s.Memcached.Addrs)
			}
			rest = after
		}
	})
}
