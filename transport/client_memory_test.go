package transport_test

import (
	"runtime"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport"
)

// A member refers to the clients of up to a thousand members that have departed.
func TestAClosedClientKeepsNoSession(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures memory")
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // the first has only moved the content of pools
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	addr := serve(t, transport.ServerConfig{Handler: &handler{}})
	clients := make([]*transport.Client, 200)
	before := heap()
	for i := range clients {
		clients[i] = connect(t, transport.ClientConfig{Addr: addr})
		must(t, clients[i], transport.Request{Op: transport.Get, Group: "g", Key: "k"})
		clients[i].Close()
	}
	if each := (heap() - before) / len(clients); each > 16<<10 {
		t.Errorf("each closed client keeps %d bytes", each)
	}
	runtime.KeepAlive(clients)
}
