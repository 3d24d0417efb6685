//go:build linux

package conformance_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
)

// A relay stands between the members and a server, and counts requests. Unlike a proxy, it passes
// on replies byte for byte, so the members see all of the server's habits.
type relay struct {
	url     string
	objects sync.Map // from key to *traffic
}

// traffic is that of one object.
type traffic struct {
	requests atomic.Int64
	opening  sync.RWMutex // read-locked from a request until the header of its reply
}

func startRelay(t *testing.T, server string) *relay {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{url: "http://" + listener.Addr().String()}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			member, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { r.serve(t.Context(), member, server) })
		}
	})
	t.Cleanup(func() { listener.Close(); running.Wait() })
	return r
}

func (r *relay) object(key string) *traffic {
	found, _ := r.objects.LoadOrStore(key, &traffic{})
	return found.(*traffic)
}

// pause calls change while the server opens no file for the key. Apache and rclone look at a file
// before they open it, so they could send a new one with the old validator. No cache can see that.
func (r *relay) pause(key string, change func()) {
	o := r.object(key)
	o.opening.Lock()
	defer o.opening.Unlock()
	change()
}

// serve relays one connection, until either side or ctx ends it.
func (r *relay) serve(ctx context.Context, member net.Conn, addr string) {
	defer member.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { member.Close(); server.Close() })()
	requests, replies := bufio.NewReader(member), bufio.NewReader(io.TeeReader(server, member))
	for {
		request, err := http.ReadRequest(requests)
		if err != nil {
			return
		}
		reply, err := r.forward(request, server, replies)
		if err != nil {
			return
		}
		if _, err := io.Copy(io.Discard, reply.Body); err != nil || reply.Close {
			return
		}
	}
}

func (r *relay) forward(request *http.Request, server io.Writer, replies *bufio.Reader) (*http.Response, error) {
	o := r.object(path.Base(request.URL.Path))
	o.requests.Add(1)
	o.opening.RLock()
	defer o.opening.RUnlock()
	if err := request.Write(server); err != nil {
		return nil, err
	}
	return http.ReadResponse(replies, request)
}
