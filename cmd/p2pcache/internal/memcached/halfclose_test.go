package memcached_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

func TestAClientThatHasClosedItsSideGetsItsReplies(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	for _, keys := range []int{1, 10_000} {
		c := dial(t, addr)
		io.WriteString(c, "set a 0 0 1\r\nx\r\nget"+strings.Repeat(" b", keys)+" a\r\n")
		c.Conn.(*net.TCPConn).CloseWrite()
		if got, _ := io.ReadAll(c); string(got) != "STORED\r\nVALUE a 0 1\r\nx\r\nEND\r\n" {
			t.Errorf("%d keys: got %q", keys, got)
		}
	}
}
