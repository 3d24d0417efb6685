package transport_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// orderer starts Orders with start. Serve answers "served".
type orderer struct {
	*handler
	start func(*transport.Request, transport.Replier) bool
}

func startingWith(start func(*transport.Request, transport.Replier) bool) *orderer {
	return &orderer{answer(transport.Response{Value: []byte("served")}), start}
}

// StartOrder implements transport.OrderHandler.
func (h *orderer) StartOrder(r *transport.Request, reply transport.Replier) bool {
	return h.start(r, reply)
}

// keeping returns a handler that leaves all Orders open, and their Repliers.
func keeping() (*orderer, chan transport.Replier) {
	open := make(chan transport.Replier, 1<<14)
	return startingWith(func(_ *transport.Request, reply transport.Replier) bool { open <- reply; return true }), open
}

func orderOf(key string) transport.Request {
	return transport.Request{Op: transport.Order, Group: "g", Key: key, Peer: true, Change: &transport.Change{Op: 1, Data: []byte("v")}}
}

func appendOrder(b []byte, id uint64, key string) []byte {
	return appendRequest(b, id, orderOf(key), time.Hour)
}

func echoOrder(r *transport.Request) transport.Response {
	return transport.Response{Value: append([]byte(r.Key+"="), r.Change.Data...)}
}

func TestAnOpenOrderHoldsUpNoOtherOne(t *testing.T) {
	late := make(chan func(), 1)
	h := startingWith(func(r *transport.Request, reply transport.Replier) bool {
		if r.Key == "late" {
			late <- func() { reply.Reply(echoOrder(r)) }
		} else {
			reply.Reply(echoOrder(r))
		}
		return true
	})
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: h}))
	conn.Write(appendOrder(appendOrder(appendOrder(nil, 1, "a"), 2, "late"), 3, "b"))
	replies := readReplies(t, in, 2)
	other := strings.Repeat("x", 200) // overwrites the frames before it
	conn.Write(appendOrder(nil, 4, other))
	replies[4] = readReplies(t, in, 1)[4]
	(<-late)()
	replies[2] = readReplies(t, in, 1)[2]
	for id, want := range map[uint64]string{1: "a=v", 2: "late=v", 3: "b=v", 4: other + "=v"} {
		if got := replies[id]; string(got.Value) != want {
			t.Errorf("reply %d: %q, %s; want %q", id, got.Value, got.Text, want)
		}
	}
}

func TestWhichOrdersAreStarted(t *testing.T) {
	large := bytes.Repeat([]byte("v"), 100<<10)
	h := startingWith(func(r *transport.Request, reply transport.Replier) bool {
		switch r.Key {
		case "declined":
			return false
		case "panic":
			panic("before the reply")
		case "large reply":
			reply.Reply(transport.Response{Value: large})
			return true
		}
		if r.At.IsZero() {
			t.Error("the time of arrival is missing")
		}
		if reply.Reply(echoOrder(r)); r.Key == "late panic" {
			panic("after the reply")
		}
		return true
	})
	h.limit = len(large)
	s := transport.NewServer(transport.ServerConfig{Handler: h})
	c := connect(t, transport.ClientConfig{Addr: start(t, s)})
	for _, test := range []struct {
		key    string
		change func(*transport.Request)
		code   transport.Code
		value  string
	}{
		{key: "plain", value: "plain=v"},
		{key: "", value: "=v"},
		{key: "declined", value: "served"},
		{key: "panic", code: transport.Internal},
		{key: "late panic", value: "late panic=v"},
		{key: "large reply", value: string(large)},
		{key: "client", change: func(r *transport.Request) { r.Peer = false }, value: "served"},
		{key: "large", change: func(r *transport.Request) { r.Change.Data = large }, value: "served"},
		{key: "traced", change: func(r *transport.Request) { r.Trace = "00-1-2-01" }, value: "served"},
		{key: "no group", change: func(r *transport.Request) { r.Group = "none" }, code: transport.UnknownGroup},
	} {
		r := orderOf(test.key)
		if test.change != nil {
			test.change(&r)
		}
		if got := must(t, c, r); got.Code != test.code || string(got.Value) != test.value {
			t.Errorf("%q: %v, %.20q; want %v, %.20q", test.key, got.Code, got.Value, test.code, test.value)
		}
	}
	awaitNoRequests(t, s)
}

func TestAnOrderThatIsTooLongIsNotStarted(t *testing.T) {
	h, open := keeping()
	h.limit = 10
	r := orderOf("k")
	r.Change.Data = make([]byte, 300<<10) // more than a batch
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h})})
	if got := must(t, c, r); got.Code != transport.TooLarge || len(open) > 0 {
		t.Errorf("%v, and %d started", got.Code, len(open))
	}
}

// awaitNoRequests waits until no request of s takes memory.
func awaitNoRequests(t *testing.T, s *transport.Server) {
	t.Helper()
	for ctx, tick := within(t), time.Tick(time.Millisecond); ; <-tick {
		if _, used := s.InTransit(); used == 0 {
			return
		} else if ctx.Err() != nil {
			t.Fatalf("requests still take %d bytes", used)
		}
	}
}

func TestOpenOrdersAreLimitedAndTheirRepliesNeverBlock(t *testing.T) {
	const most = 4096
	h, open := keeping()
	s := transport.NewServer(transport.ServerConfig{Handler: h})
	s.LimitTransit(1 << 30)
	conn, in := framed(t, start(t, s))
	var frames []byte
	for id := range uint64(most + 1) {
		frames = appendOrder(frames, id+1, "k")
	}
	conn.Write(frames)
	if got := readReplies(t, in, 1)[most+1]; got.Code != transport.Overloaded || len(open) != most {
		t.Fatalf("%v, with %d open", got.Code, len(open))
	}
	if _, used := s.InTransit(); used == 0 {
		t.Error("open Orders take no memory")
	}
	resp := transport.Response{Value: make([]byte, 16<<10)}
	for range most / 2 { // more than the sockets hold
		(<-open).Reply(resp)
	}
	if got := readReplies(t, in, most/2); len(got) != most/2 {
		t.Errorf("%d different replies", len(got))
	}
	conn.Close()
	for range most / 4 {
		(<-open).Reply(resp)
	}
	s.Close()
	for range most / 4 {
		(<-open).Reply(resp)
	}
	awaitNoRequests(t, s)
}

func TestShutdownWaitsForAnOpenOrder(t *testing.T) {
	h, open := keeping()
	s := transport.NewServer(transport.ServerConfig{Handler: h})
	c := connect(t, transport.ClientConfig{Addr: start(t, s)})
	ended := make(chan error, 2)
	go func() { _, err := c.Do(within(t), orderOf("k")); ended <- err }()
	reply := <-open
	go func() { ended <- s.Shutdown(within(t)) }()
	select {
	case err := <-ended:
		t.Fatalf("ended before the reply: %v", err)
	case <-time.After(time.Second): // an idle session is closed earlier
	}
	reply.Reply(transport.Response{})
	if err := errors.Join(<-ended, <-ended); err != nil {
		t.Error(err)
	}
}

// The server allocates the Order and its bytes. The client allocates nothing, and leaves Request
// and Response on the stack.
func TestAnOrderAllocatesTwice(t *testing.T) {
	h := startingWith(func(_ *transport.Request, reply transport.Replier) bool {
		reply.Reply(transport.Response{Version: 1, Clock: 2})
		return true
	})
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h})})
	order := orderOf("key")
	n := testing.AllocsPerRun(1000, func() {
		r, resp := order, transport.Response{}
		if err := c.Exchange(context.Background(), &r, &resp); err != nil || resp.Version != 1 {
			t.Fatal(resp.Code, err)
		}
	})
	if n > 2 {
		t.Errorf("%v allocations", n)
	}
}

// refuser answers an Order when that is cancelled.
type refuser struct{ transport.Replier }

func (r refuser) Cancel() { r.Reply(transport.Response{Code: transport.Unavailable}) }

func TestAnOpenOrderIsCancelled(t *testing.T) {
	for _, by := range []string{"its sender", "the end of its connection", "the end of the server"} {
		t.Run(by, func(t *testing.T) {
			started := make(chan struct{})
			s := transport.NewServer(transport.ServerConfig{Handler: startingWith(func(_ *transport.Request, reply transport.Replier) bool {
				reply.OnCancel(refuser{reply})
				close(started)
				return true
			})})
			addr := start(t, s)
			if by == "its sender" {
				ctx, cancel := context.WithCancel(within(t))
				go func() { <-started; cancel() }()
				connect(t, transport.ClientConfig{Addr: addr}).Do(ctx, orderOf("k"))
			} else {
				conn, _ := framed(t, addr)
				conn.Write(appendOrder(nil, 1, "k"))
				if <-started; by == "the end of the server" {
					s.Close()
				} else {
					conn.Close()
				}
			}
			awaitNoRequests(t, s)
		})
	}
}
