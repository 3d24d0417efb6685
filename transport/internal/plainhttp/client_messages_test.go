package plainhttp_test

import (
	"bufio"
	"bytes"
	"net/http"
	"testing"

	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const rawType = "Content-Type: application/octet-stream\r\n"

func FuzzReadReply(f *testing.F) {
	for _, text := range []string{
		"HTTP/1.1 200 OK\r\n" + rawType + "Content-Length: 2\r\nGocache-Ttl: 5\r\n\r\nhi",
		"HTTP/1.1 200 OK\r\n" + rawType + "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
		"HTTP/1.1 404 No\r\nGocache-Error: not-found\r\nContent-Length: 4\r\n\r\nwhy\n",
		"HTTP/1.1 204 No\r\n\r\n", "HTTP/1.1 101 No\r\n\r\n",
	} {
		for op := range uint8(4) {
			f.Add([]byte(text), op)
		}
	}
	f.Fuzz(func(t *testing.T, text []byte, op uint8) {
		const limit = 64
		reply, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(text)), nil)
		if err != nil {
			t.Skip()
		}
		defer reply.Body.Close()
		r := wire.Request{Op: wire.Op(op % 4), MaxReply: limit}
		resp, err := plainhttp.ReadReply(reply, r)
		ok := err == nil && resp.Code == wire.OK
		switch {
		case ok && r.Op == wire.Get && reply.StatusCode != 200, ok && r.Op != wire.Get && reply.StatusCode != 204:
			t.Fatalf("status %d was taken for success", reply.StatusCode)
		case len(resp.Value) > limit || len(resp.Text) > wire.MaxErrorText+1 || resp.TTL < 0:
			t.Fatalf("%d bytes, %d of text, %v", len(resp.Value), len(resp.Text), resp.TTL)
		}
	})
}
