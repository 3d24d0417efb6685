package message_test

import (
	"context"
	"net"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// The requests and responses in these tests have literal numbers and names. If one must change, so
// must the wire version.

// member is a real server with the name "b", and the connection to it. It records the requests.
type member struct {
	peer   *peers.Peer
	client *transport.Client
	clock  *hlc.Clock // of the sender
	plain  bool       // requests go in plain HTTP

	mu       sync.Mutex // guards following
	answer   func(r *transport.Request) transport.Response
	received []transport.Request
	deadline time.Time // of the last request
}

// overBoth runs a test in frames and in plain HTTP.
func overBoth(t *testing.T, test func(t *testing.T, m *member)) {
	t.Helper()
	t.Run("frames", func(t *testing.T) { test(t, newMember(t, false)) })
	t.Run("plain", func(t *testing.T) { test(t, newMember(t, true)) })
}

func newMember(t *testing.T, plain bool) *member {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &member{clock: new(hlc.Clock), plain: plain}
	m.replyWith(transport.Response{})
	server := transport.NewServer(transport.ServerConfig{Handler: m})
	server.Start(l)
	t.Cleanup(func() { server.Close() })

	addr := l.Addr().String()
	m.client = transport.NewClient(transport.ClientConfig{Addr: addr, Plain: plain})
	set := new(peers.Set)
	set.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: t.Context(), Clock: m.clock, Tasks: new(task.Scope),
		Connect:  func(peers.Target) *transport.Client { return m.client },
		OnChange: func(_, _ *peers.View) {},
	})
	t.Cleanup(set.Close)
	set.SetStatic("a", []membership.Member{{Name: "a", Weight: 1}, {Name: "b", HTTPAddr: addr, Weight: 1}})
	m.peer = set.View().FindAny("b")
	return m
}

func (m *member) MaxValueBytes(string) (int, bool) { return 1 << 20, true }

func (m *member) Serve(ctx context.Context, r transport.Request) transport.Response {
	m.mu.Lock()
	r.At = time.Time{}
	m.received = append(m.received, r)
	m.deadline, _ = ctx.Deadline()
	answer := m.answer
	m.mu.Unlock()
	return answer(&r)
}

// answerWith sets how the member answers, and forgets the requests so far.
func (m *member) answerWith(answer func(r *transport.Request) transport.Response) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answer = answer
	m.received = nil
}

func (m *member) replyWith(resp transport.Response) {
	m.answerWith(func(*transport.Request) transport.Response { return resp })
}

// failWith has the member reply with a code and the text "why".
func (m *member) failWith(code transport.Code) {
	m.replyWith(transport.Response{Code: code, Text: "why"})
}

func (m *member) requests() []transport.Request {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.received
}

func (m *member) route() *message.Route { return &message.Route{To: m.peer, Group: "g"} }

// errorCodes returns all codes but OK.
func errorCodes() []transport.Code { return transport.Codes()[1:] }

func canceled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

func wantEqual(t *testing.T, what, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%v:\n got %#v\nwant %#v", what, got, want)
	}
}
