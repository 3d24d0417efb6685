package transport_test

import (
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// quick has all Orders answered by the goroutine that reads.
type quick struct{ handler }

// IsQuick implements transport.QuickHandler.
func (*quick) IsQuick(*transport.Request) bool { return true }

func appendOrder(b []byte, id uint64, key string) []byte {
	r := transport.Request{Op: transport.Order, Group: "g", Key: key, Peer: true, Change: &transport.Change{Op: 1, Data: []byte("v")}}
	return appendRequest(b, id, r, time.Hour)
}

func TestAQuickRequestThatWaitsHoldsUpNoOtherOne(t *testing.T) {
	released, cancelled := make(chan struct{}), make(chan struct{})
	h := &quick{handler{serve: func(ctx context.Context, r transport.Request) transport.Response {
		switch r.Key {
		case "endless":
			<-ctx.Done()
			close(cancelled)
		case "late":
			select {
			case <-released:
			case <-ctx.Done():
			}
		}
		return transport.Response{Value: append([]byte(r.Key+"="), r.Change.Data...)}
	}}}
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: h}))
	var frames []byte
	for i, key := range []string{"a", "late", "b", "endless", "c"} {
		frames = appendOrder(frames, uint64(i+1), key)
	}
	conn.Write(appendSignal(frames, kindCancel, 4))
	replies := readReplies(t, in, 3)
	<-cancelled
	close(released)
	replies[2] = readReplies(t, in, 1)[2]
	conn.Write(appendOrder(nil, 4, "d")) // the old readers have ended, and the session has not
	replies[4] = readReplies(t, in, 1)[4]
	for id, want := range map[uint64]string{1: "a=v", 2: "late=v", 3: "b=v", 4: "d=v", 5: "c=v"} {
		if got := replies[id]; string(got.Value) != want {
			t.Errorf("reply %d: %q, %s; want %q", id, got.Value, got.Text, want)
		}
	}
}
