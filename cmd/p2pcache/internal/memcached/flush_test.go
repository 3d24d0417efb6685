package memcached_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/internal/clientaddr"
)

func TestAFlushWithADelayIsMadeOnceAtItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := newCache()
		p, stop := startPiped(memcached.Config{Cache: cache})
		c := p.dial(t)
		c.wants("flush_all 5\r\nflush_all 10\r\nms a 0\r\n\r\n", "OK\r\nOK\r\nHD\r\n")
		time.Sleep(9 * time.Second)
		c.wants("mg a\r\n", "HD\r\n")
		time.Sleep(2 * time.Second)
		c.wants("mg a\r\n", "EN\r\n")

		c.wants("flush_all 10\r\nflush_all\r\nms a 0\r\n\r\n", "OK\r\nOK\r\nHD\r\n")
		time.Sleep(time.Minute)
		c.wants("mg a\r\nflush_all 10\r\n", "HD\r\nOK\r\n")
		stop()
		if _, err := cache.GetItem(t.Context(), "a"); err == nil {
			t.Error("a server that stops has forgotten its flush")
		}
	})
}

// purgeRecorder reports the client of each purge.
type purgeRecorder struct {
	*cache
	clients chan string
}

func (r purgeRecorder) Purge(ctx context.Context) error {
	r.clients <- clientaddr.Of(ctx)
	return nil
}

func TestAFlushNamesItsClientForTheLog(t *testing.T) {
	recorder := purgeRecorder{newCache(), make(chan string, 1)}
	_, addr := start(t, memcached.Config{Cache: recorder})
	dial(t, addr).wants("flush_all\r\n", "OK\r\n")
	if client := <-recorder.clients; !strings.HasPrefix(client, "127.0.0.1:") || client == addr {
		t.Errorf("the client is %q, want its address on loopback", client)
	}
}
