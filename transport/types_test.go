package transport_test

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

func itoa(n int) string { return strconv.Itoa(n) }

// dialer connects a client to a server of h.
type dialer func(testing.TB, *handler) *transport.Client

// everyWay runs a test for each way in which client and server can be connected.
func everyWay(t *testing.T, test func(*testing.T, dialer)) {
	server, client := certificates(t)
	for name, way := range map[string]struct {
		s transport.ServerConfig
		c transport.ClientConfig
	}{
		"frames":        {},
		"frames/TLS":    {transport.ServerConfig{TLS: server}, transport.ClientConfig{TLS: client}},
		"frames/signed": {transport.ServerConfig{Key: []byte("k")}, transport.ClientConfig{Key: []byte("k")}},
		"plain":         {transport.ServerConfig{}, transport.ClientConfig{Plain: true}},
		"plain/TLS":     {transport.ServerConfig{TLS: server}, transport.ClientConfig{TLS: client, Plain: true}},
		"plain/signed":  {transport.ServerConfig{Key: []byte("k")}, transport.ClientConfig{Key: []byte("k"), Plain: true}},
		"plain/compat":  {transport.ServerConfig{GroupcacheCompat: true}, transport.ClientConfig{Plain: true}},
	} {
		t.Run(name, func(t *testing.T) {
			test(t, func(tb testing.TB, h *handler) *transport.Client {
				way.s.Handler = h
				way.c.Addr = serve(tb, way.s)
				return connect(tb, way.c)
			})
		})
	}
}

func TestRequestsArriveAsTheyWereSent(t *testing.T) {
	requests := []transport.Request{
		{Op: transport.Get, Group: "g", Key: "k"},
		{Op: transport.Get, Group: "g", Key: "k", Peer: true},
		{Op: transport.Get, Group: "g", Key: "k", Peer: true, CachedOnly: true},
		{Op: transport.Get, Group: "g", Key: "k", CachedOnly: true},
		{Op: transport.Get, Group: "g", Key: "k", Peer: true, Sender: 1},
		{Op: transport.Get, Group: "g", Key: "k", Peer: true, Sender: math.MaxUint64, Wants: 1 << 63, Nested: true, Waited: time.Second, Hint: 255},
		{Op: transport.RemovePrefix, Group: "g", Key: "user:42/ +&=?ü"},
		{Op: transport.RemovePrefix, Group: "g", Key: "..", Peer: true, Version: 7},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v")},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte{}},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), TTL: time.Minute},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), TTL: 3 * time.Millisecond, Peer: true, Version: math.MaxUint64},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), Flags: math.MaxUint32, Peer: true, Version: 7},
		{Op: transport.Update, Group: "g", Key: "k/ü", Change: &transport.Change{}},
		{Op: transport.Update, Group: "g", Key: "k", Peer: true, Sent: 7, Change: &transport.Change{
			Op: 6, ID: math.MaxUint64, Flags: math.MaxUint32, TTL: time.Millisecond, CAS: 1, Delta: math.MaxUint64, Create: true, Initial: 2,
		}},
		{Op: transport.Update, Group: "g", Key: "k", Change: &transport.Change{Op: 1, ID: 1, Data: bytes.Repeat([]byte("v"), 1<<20)}},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), Touched: math.MaxUint32, Peer: true, Version: 7},
		{Op: transport.Order, Group: "g", Key: "", Peer: true, Change: &transport.Change{Op: 17, ID: 1, Expires: math.MaxUint64, Repeated: true}},
		{Op: transport.Order, Group: "g", Key: "k", Peer: true, Change: &transport.Change{Op: 16, ID: 1, Data: bytes.Repeat([]byte("v"), 1<<20)}},
		{Op: transport.Order, Group: "g", Key: "k", Peer: true, Sender: 1, Wants: 2, Sent: 3, Change: &transport.Change{Op: 16, ID: 1}},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), Peer: true, CachedOnly: true, TTL: time.Second, Life: "\x00\xff"},
		{Op: transport.Set, Group: "g", Key: "k", Value: make([]byte, 1<<16), Peer: true, Version: 7, Stale: true, Life: strings.Repeat("L", 64)},
		{Op: transport.Get, Group: "g", Key: "k", Peer: true, CachedOnly: true, Stale: true},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), Peer: true, Version: 7, Change: &transport.Change{Expires: 1}},
		{Op: transport.Set, Group: "g", Key: "k", Value: []byte("v"), Peer: true, Change: &transport.Change{Expires: 1}},
		{Op: transport.Remove, Group: "g", Key: "k"},
		{Op: transport.Remove, Group: "g", Key: "k", Peer: true},
		{Op: transport.Remove, Group: "g", Key: "k", Peer: true, Version: 7},
		{Op: transport.GetMany, Group: "g", Keys: []string{"a", "", "\xff/\x00"}},
		{Op: transport.GetMany, Group: "g", Keys: []string{"a"}, Peer: true, CachedOnly: true},
		{Op: transport.GetMany, Group: "g", Keys: []string{"a"}, Peer: true, Sender: 1, Wants: 2, Sent: 3, Nested: true, Waited: time.Microsecond, Hint: 1},
		{Op: transport.Purge, Group: "g"},
		{Op: transport.Purge, Group: "g", Peer: true},
	}
	everyWay(t, func(t *testing.T, dial dialer) {
		h := &handler{serve: echoKeys}
		c := dial(t, h)
		for i, want := range requests {
			if resp := must(t, c, want); resp.Code != transport.OK {
				t.Errorf("%+v: %v %s", want, resp.Code, resp.Text)
			}
			got, n := h.last()
			if got.At.IsZero() {
				t.Errorf("request %d has no time", n)
			}
			got.At = want.At
			if n != i+1 || !reflect.DeepEqual(got, want) {
				t.Errorf("request %d of %d arrived as\n%+v, was sent as\n%+v", n, i+1, got, want)
			}
		}
	})
}

func TestValuesArriveAsTheyWereSent(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		var held atomic.Value
		h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
			if r.Op == transport.Set {
				held.Store(r.Value)
				return transport.Response{}
			}
			return transport.Response{Value: held.Load().([]byte)}
		}}
		c := dial(t, h)
		for _, size := range []int{0, 1, 100, 4 << 10, 256 << 10, 256<<10 + 1, 1 << 20, 1<<20 + 1, 5<<20 + 7, 32<<10 - 1, 32 << 10, 64 << 10} {
			value := bytes.Repeat([]byte("0123456\x00\xff"), size/9+1)[:size]
			must(t, c, transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: value})
			if got, _ := h.last(); !bytes.Equal(got.Value, value) {
				t.Errorf("a value of %d bytes arrived with %d, or others", size, len(got.Value))
			}
			if got := must(t, c, transport.Request{Group: "g", Key: "k"}).Value; !bytes.Equal(got, value) {
				t.Errorf("a value of %d bytes was answered with %d, or others", size, len(got))
			}
		}
	})
}

// The reply to an Order may have an item and an error: the write was made, but not all were told.
func TestRepliesToOrdersArriveWhole(t *testing.T) {
	replies := []transport.Response{
		{Clock: math.MaxUint64},
		{Value: bytes.Repeat([]byte("v"), 1<<20), Version: 9, Touched: 2, Flags: 3, TTL: time.Second, Clock: 1},
		{Code: transport.Unreachable, Text: "cause\nnode2", Value: []byte("7"), Version: 9, Clock: 1},
		{Code: transport.Timeout, Text: "expired", Clock: 1},
	}
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, &handler{serve: func(_ context.Context, r transport.Request) transport.Response { return replies[r.Change.ID] }})
		for i, want := range replies {
			got := must(t, c, transport.Request{Op: transport.Order, Group: "g", Key: "k", Peer: true, Change: &transport.Change{ID: uint64(i)}})
			if !bytes.Equal(got.Value, want.Value) {
				t.Errorf("reply %d has a value of %d bytes, want %d", i, len(got.Value), len(want.Value))
			}
			if got.Value, want.Value = nil, nil; !reflect.DeepEqual(got, want) {
				t.Errorf("reply %d arrived as\n%+v, was sent as\n%+v", i, got, want)
			}
		}
	})
}

func TestOnlyMembersPassOnALife(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		h := &handler{serve: func(context.Context, transport.Request) transport.Response { return aLife }}
		c := dial(t, h)
		if got := must(t, c, aStalePeek); got.Life != aLife.Life {
			t.Errorf("a member got the life %q", got.Life)
		}
		for _, r := range []transport.Request{aStalePeek, aSetWithLife} {
			r.Peer = false
			resp := must(t, c, r)
			if got, _ := h.last(); resp.Life != "" || got.Life != "" || got.Stale {
				t.Errorf("a client's request arrived as %+v, and got the life %q", got, resp.Life)
			}
		}
	})
}

// keys returns keys that other caches are known to lose or to mix up.
func keys() []string {
	every := make([]byte, 4<<10)
	for i := range every {
		every[i] = byte(i)
	}
	return []string{
		"", "/", "//", "a/", "/a", "a//b", ".", "..", "...", "../x", "x/../y", "./x", "a.b", "a+b", "+", "%", "%2F", "%2f", "%zz",
		"a b", " ", "\x00", "\n", "\r\nX: y", "?", "a?b=c", "#", "\xff\xfe", "käse", "\u2028", `"`, `\`, "*", ";", "&=",
		"http://x/y", strings.Repeat("..", 99), string(every),
	}
}

func TestEveryByteStringIsAKeyAndAGroup(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		h := &handler{}
		c := dial(t, h)
		for _, key := range keys() {
			for _, op := range []transport.Op{transport.Get, transport.Set, transport.Remove} {
				must(t, c, transport.Request{Op: op, Group: "g", Key: key})
				if got, _ := h.last(); got.Op != op || got.Group != "g" || got.Key != key {
					t.Errorf("op %d of key %.40q arrived as op %d of %q %.40q", op, key, got.Op, got.Group, got.Key)
				}
			}
			if key == "" {
				continue
			}
			for _, op := range []transport.Op{transport.Get, transport.Purge} {
				must(t, c, transport.Request{Op: op, Group: key})
				if got, _ := h.last(); got.Op != op || got.Group != key || got.Key != "" {
					t.Errorf("op %d of group %.40q arrived as op %d of %.40q %q", op, key, got.Op, got.Group, got.Key)
				}
			}
		}
	})
}

func TestAGroupHasAName(t *testing.T) {
	resp := must(t, pair(t, &handler{}), transport.Request{Key: "k"})
	if resp.Code != transport.BadRequest {
		t.Errorf("a request without a group got %v", resp.Code)
	}
}

func TestEveryCodeArrivesAsItself(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		h := &handler{}
		c := dial(t, h)
		for _, code := range transport.Codes() {
			for _, op := range []transport.Op{transport.Get, transport.Set, transport.Remove, transport.Purge} {
				want := transport.Response{Code: code}
				if code != transport.OK {
					want.Text = "why " + code.String()
				}
				h.serve = answer(want).serve
				got := must(t, c, transport.Request{Op: op, Group: "g", Value: []byte("v")})
				if got.Code != want.Code || got.Text != want.Text {
					t.Errorf("op %d: got %v %q, want %v %q", op, got.Code, got.Text, want.Code, want.Text)
				}
			}
		}
	})
}

func TestAnyTextOfAnErrorArrives(t *testing.T) {
	h := &handler{}
	c := pair(t, h)
	long := strings.Repeat("é", wire.MaxErrorText)
	for _, text := range []string{
		"", "\n", "two\nlines\n", "\r\nGocache-Error: ok\r\n\r\n", "\x00\x1b[31m", "\xff", long[:wire.MaxErrorText], long,
	} {
		h.serve = answer(transport.Response{Code: transport.Origin, Text: text}).serve
		got := must(t, c, transport.Request{Group: "g"})
		want := text[:min(len(text), wire.MaxErrorText)]
		if got.Code != transport.Origin || got.Text != want {
			t.Errorf("text %.40q arrived as %v %.40q, %d of %d bytes", text, got.Code, got.Text, len(got.Text), len(want))
		}
	}
}

func TestRefusedLargeValuesGetReason(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		for _, size := range []int{11, 64 << 10, 256<<10 + 1, 8 << 20} {
			h := &handler{limit: 10}
			c := dial(t, h)
			value := make([]byte, size)
			resp := must(t, c, transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: value})
			if resp.Code != transport.TooLarge || !strings.Contains(resp.Text, "10 bytes") {
				t.Errorf("%d bytes: got %v %q", size, resp.Code, resp.Text)
			}
			resp = must(t, c, transport.Request{Op: transport.Set, Group: "none", Key: "k", Value: value})
			if resp.Code != transport.UnknownGroup || !strings.Contains(resp.Text, `"none"`) {
				t.Errorf("%d bytes to an unknown group: got %v %q", size, resp.Code, resp.Text)
			}
			if _, n := h.last(); n != 0 {
				t.Errorf("%d bytes reached the Handler", size)
			}
		}
	})
}

func TestTTLsRoundUpToMilliseconds(t *testing.T) {
	h := &handler{}
	c := pair(t, h)
	for ttl, want := range map[time.Duration]time.Duration{
		0:                              0,
		1:                              time.Millisecond,
		time.Millisecond:               time.Millisecond,
		time.Millisecond + 1:           2 * time.Millisecond,
		90*time.Minute + time.Second/3: 90*time.Minute + 334*time.Millisecond,
		math.MaxInt64:                  math.MaxInt64 / time.Millisecond * time.Millisecond,
	} {
		h.serve = answer(transport.Response{TTL: ttl}).serve
		if got := must(t, c, transport.Request{Group: "g"}).TTL; got != want {
			t.Errorf("a reply's %v arrived as %v, want %v", ttl, got, want)
		}
		must(t, c, transport.Request{Op: transport.Set, Group: "g", TTL: ttl})
		if got, _ := h.last(); got.TTL != want {
			t.Errorf("a request's %v arrived as %v, want %v", ttl, got.TTL, want)
		}
	}
}

func TestVersionsTravelBetweenMembersAlone(t *testing.T) {
	h := answer(transport.Response{Version: 9})
	c := pair(t, h)
	for _, op := range []transport.Op{transport.Get, transport.Set, transport.Remove, transport.Purge} {
		for peer, want := range map[bool]uint64{true: 9, false: 0} {
			resp := must(t, c, transport.Request{Op: op, Group: "g", Peer: peer, Version: 7})
			if asked, _ := h.last(); resp.Version != want || (asked.Version == 7) != peer {
				t.Errorf("op %d, peer %v: sent 7, arrived %d; sent 9, arrived %d", op, peer, asked.Version, resp.Version)
			}
		}
	}
}

func TestAnUnknownOpIsAnError(t *testing.T) {
	h := &handler{}
	if _, err := pair(t, h).Do(within(t), transport.Request{Op: 99, Group: "g"}); err == nil {
		t.Error("Do took it")
	}
}

func TestManyCallersShareAClient(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
			return transport.Response{Value: []byte(r.Key)}
		}})
		var callers sync.WaitGroup
		for i := range 16 {
			callers.Go(func() {
				for j := range 20 {
					key := fmt.Sprint(i, j)
					resp, err := c.Do(within(t), transport.Request{Op: transport.Op(j % 2 * 2), Group: "g", Key: key})
					if err != nil || resp.Code != transport.OK || j%2 == 0 && string(resp.Value) != key {
						t.Errorf("key %q: %v %q, %v", key, resp.Code, resp.Value, err)
					}
				}
			})
		}
		callers.Wait()
	})
}

const someTrace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

type traceKey struct{}

// tracing starts a server, and returns a client and the server's address. The value in each reply
// is the trace in the Handler's context.
func tracing(tb testing.TB, plain bool) (*transport.Client, string) {
	addr := serve(tb, transport.ServerConfig{
		Handler: &handler{serve: func(ctx context.Context, r transport.Request) transport.Response {
			trace, _ := ctx.Value(traceKey{}).(string)
			one := transport.Response{Value: []byte(trace)}
			if _, ok := ctx.Deadline(); !ok {
				one = transport.Response{Code: transport.Internal, Text: "the deadline is lost"}
			}
			if r.Op == transport.GetMany {
				return transport.Response{Items: []transport.Response{one}}
			}
			return one
		}},
		RequestContext: func(r *http.Request) context.Context {
			if r.Header.Get("Traceparent") == "panic" {
				panic(r.URL.Path)
			}
			return context.WithValue(r.Context(), traceKey{}, r.Header.Get("Traceparent"))
		},
	})
	return connect(tb, transport.ClientConfig{Addr: addr, Plain: plain}), addr
}

func TestATraceGoesWithARequest(t *testing.T) {
	for _, plain := range []bool{false, true} {
		t.Run(fmt.Sprintf("plain=%v", plain), func(t *testing.T) {
			c, _ := tracing(t, plain)
			for trace, want := range map[string]string{
				someTrace:                someTrace,
				"":                       "",
				"no\r\nfield: of HTTP":   "",
				strings.Repeat("a", 128): strings.Repeat("a", 128),
				strings.Repeat("a", 129): "",
			} {
				got := must(t, c, transport.Request{Group: "g", Key: "k", Trace: trace})
				if got.Code != transport.OK || string(got.Value) != want {
					t.Errorf("%q came as %v %q %s", trace, got.Code, got.Value, got.Text)
				}
				many := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: []string{"k"}, Trace: trace})
				if len(many.Items) != 1 || string(many.Items[0].Value) != want {
					t.Errorf("%q came with many as %v", trace, many.Items)
				}
			}
			if got := must(t, c, transport.Request{Group: "g", Key: "k", Trace: "panic"}); got.Code != transport.Internal {
				t.Errorf("%v where RequestContext panics, want internal", got.Code)
			}
		})
	}
}

func TestATraceGoesWithALargeRequest(t *testing.T) {
	c, _ := tracing(t, false)
	keys := []string{strings.Repeat("k", 1<<20)}
	got := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, Trace: someTrace})
	if len(got.Items) != 1 || string(got.Items[0].Value) != someTrace {
		t.Errorf("it came as %v", got.Items)
	}
}

// TestInvalidTraceIsIgnored sends a trace with bytes that a header field cannot hold.
func TestInvalidTraceIsIgnored(t *testing.T) {
	_, addr := tracing(t, false)
	conn, in := framed(t, addr)
	trace := bytes.Replace(appendRequest(nil, 7, transport.Request{Group: "g", Key: "k", Trace: someTrace}, 0), []byte("-01"), []byte("-\r\n"), 1)
	conn.Write(trace)
	kind, message, err := readFrame(in)
	if err != nil || kind != kindReply || bytes.Contains(message, []byte("4bf92f")) {
		t.Errorf("%d %q, %v", kind, message, err)
	}
}
