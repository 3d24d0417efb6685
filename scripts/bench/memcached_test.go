package bench

import (
	"fmt"
	"path/filepath"
	"testing"
)

// BenchmarkMemcached has the same client get values of 100 B from memcached, and from p2pcache by
// memcached's protocol, one by one and 100 at a time. Each caller has a connection of its own.
func BenchmarkMemcached(b *testing.B) {
	for _, s := range memcachedServers(b) {
		keys := s.fill(b, smallLength, 64*manyKeys)
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprintf("keys=1/peer=%s/callers=%d", s.name, callers), func(b *testing.B) {
				s.measure(b, callers, s.getter(keys, smallLength, callers))
			})
			b.Run(fmt.Sprintf("keys=%d/peer=%s/callers=%d", manyKeys, s.name, callers), func(b *testing.B) {
				s.measure(b, callers, s.manyGetter(keys, callers))
			})
		}
	}
}

func memcachedServers(b *testing.B) []system {
	if *binFlag == "" {
		b.Skip("-bin is not given")
	}
	var all []system
	if takesPart("memcached") {
		var err error
		if all, err = startMemcached(); err != nil {
			b.Fatal(err)
		}
	}
	if !takesPart(p2pcache) {
		return all
	}
	address, pid, err := startServer(filepath.Join(*binFlag, "p2pcache"), func(port string) []string {
		return []string{
			"serve", "--listen", "127.0.0.1:0", "--gossip", "off", "--log-level", "error",
			"--group", remoteGroup + "=2GiB", "--memcached", "127.0.0.1:" + port,
		}
	})
	if err != nil {
		b.Fatal(err)
	}
	return append(all, memcachedProtocol(p2pcache, address, pid))
}
