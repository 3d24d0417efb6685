package transport_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// batching holds the keys that begin with "held", but only if it is asked for many. Its values tell
// which method has answered.
type batching struct {
	handler
	batches atomic.Int64
}

func newBatching() *batching {
	return &batching{handler: handler{serve: func(ctx context.Context, r transport.Request) transport.Response {
		if r.Key == "endless" {
			<-ctx.Done()
		}
		return transport.Response{Value: []byte("alone " + r.Group + "/" + r.Key)}
	}}}
}

// ServeCached implements transport.CachedHandler.
func (h *batching) ServeCached(transport.Request) (transport.Response, bool) {
	return transport.Response{}, false
}

// ServeManyCached implements transport.CachedManyHandler.
func (h *batching) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	h.batches.Add(1)
	for i, key := range r.Keys {
		if strings.HasPrefix(key, "held") {
			items[i].Value = []byte("batched " + r.Group + "/" + key)
		} else {
			missing = append(missing, i)
		}
	}
	return missing
}

func appendPeerGet(b []byte, id uint64, key string) []byte {
	return appendRequest(b, id, transport.Request{Group: "g", Key: key, Peer: true}, time.Hour)
}

// readReplies reads count replies, and returns them by the ids of their requests.
func readReplies(t *testing.T, in io.Reader, count int) map[uint64]transport.Response {
	t.Helper()
	replies := map[uint64]transport.Response{}
	for range count {
		kind, message, readErr := readFrame(in)
		resp, id, err := wire.ParseReplyTo(message)
		if err = errors.Join(readErr, err); err != nil || kind != kindReply {
			t.Fatalf("after %d replies: a frame of kind %d, %v", len(replies), kind, err)
		}
		replies[id] = resp
	}
	return replies
}

func TestGetsThatArriveTogetherAreLookedUpTogether(t *testing.T) {
	gets := []struct {
		transport.Request
		by string
	}{
		{transport.Request{Group: "g", Key: "held-1", Peer: true}, "batched"},
		{transport.Request{Group: "g", Key: "cold", Peer: true}, "alone"},
		{transport.Request{Group: "g", Key: "held-2", Peer: true}, "batched"},
		{transport.Request{Group: "other", Key: "held-1", Peer: true}, "batched"},
		{transport.Request{Group: "g", Key: "held-3", Peer: true, Version: 7}, "alone"},
		{transport.Request{Group: "g", Key: "held-4", Peer: true, CachedOnly: true}, "alone"},
		{transport.Request{Group: "g", Key: "held-5"}, "alone"},
		{transport.Request{Group: "g", Key: "held-6", Peer: true}, "batched"},
		{transport.Request{Group: "g", Key: "held-7", Peer: true}, "batched"},
	}
	h := newBatching()
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: h}))
	var frames []byte
	for i, get := range gets {
		frames = appendRequest(frames, uint64(i+1), get.Request, time.Minute)
	}
	frames = appendPeerGet(frames, 99, "held-8")
	conn.Write(frames[:len(frames)-1]) // the others must not wait for the rest of the last one
	replies := readReplies(t, in, len(gets))
	for i, get := range gets {
		if got, want := string(replies[uint64(i+1)].Value), get.by+" "+get.Group+"/"+get.Key; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := h.batches.Load(); got != 3 {
		t.Errorf("%d batches, want 3", got)
	}
}

// The id of a request that still runs would be refused.
func TestAGetIsCancelledByAFrameThatArrivesWithIt(t *testing.T) {
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: newBatching()}))
	conn.Write(appendPeerGet(appendSignal(appendPeerGet(nil, 1, "endless"), kindCancel, 1), 1, "cold"))
	if resp := readReplies(t, in, 1)[1]; string(resp.Value) != "alone g/cold" {
		t.Errorf("got %v %q %s", resp.Code, resp.Value, resp.Text)
	}
}

func TestGetsThatArriveTogetherNeedTheKeyToo(t *testing.T) {
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: newBatching(), Key: bytes.Repeat([]byte("k"), 32)}))
	conn.Write(slices.Concat(appendPeerGet(nil, 1, "held"), appendPeerGet(nil, 2, "held"), appendPeerGet(nil, 3, "held")))
	for id, resp := range readReplies(t, in, 3) {
		if resp.Code != transport.Unauthorized {
			t.Errorf("request %d: %v %q", id, resp.Code, resp.Value)
		}
	}
}

func TestEachOfManyCallersGetsItsOwnValue(t *testing.T) {
	h := &heldMany{handler: handler{serve: func(_ context.Context, r transport.Request) transport.Response { return valueOf(r.Key) }}}
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h})})
	var callers sync.WaitGroup
	for n := range 100 {
		callers.Go(func() {
			for _, key := range manyOf(20, n, "held", "held-medium", "cold", "held", "large") {
				resp, err := c.Do(within(t), transport.Request{Group: "g", Key: key, Peer: true})
				if err != nil || !bytes.Equal(resp.Value, valueOf(key).Value) {
					t.Errorf("%s: %.40q, %v", key, resp.Value, err)
				}
			}
		})
	}
	callers.Wait()
}
