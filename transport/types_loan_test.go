package transport_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

func TestALoanArrivesWithAnyCode(t *testing.T) {
	replies := []transport.Response{{Value: []byte("v")}, {Value: make([]byte, 1<<20)}}
	for _, code := range transport.Codes() {
		replies = append(replies, transport.Response{Code: code})
	}
	everyWay(t, func(t *testing.T, dial dialer) {
		for _, resp := range replies {
			resp.Loan, resp.Waited, resp.Causes = math.MaxUint64, time.Second, "0123abcd"
			c := dial(t, forEachKey(resp))
			for _, got := range getAndGetMany(t, c, transport.Request{Peer: true}) {
				if got.Code != resp.Code || got.Loan != resp.Loan || got.Waited != resp.Waited || got.Causes != resp.Causes {
					t.Errorf("%v with %d bytes arrived as %v, loan %d, waited %v, causes %q",
						resp.Code, len(resp.Value), got.Code, got.Loan, got.Waited, got.Causes)
				}
			}
		}
	})
}

func TestWaitedIsRoundedDownToMicroseconds(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		for waited, want := range map[time.Duration]time.Duration{
			-time.Second:  0,
			999:           0,
			1999:          time.Microsecond,
			math.MaxInt64: math.MaxInt64 / time.Microsecond * time.Microsecond,
		} {
			c := dial(t, forEachKey(transport.Response{Waited: waited}))
			for _, got := range getAndGetMany(t, c, transport.Request{Peer: true}) {
				if got.Waited != want {
					t.Errorf("%v arrived as %v, want %v", waited, got.Waited, want)
				}
			}
		}
	})
}

func TestClientsBorrowNothing(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		h := forEachKey(transport.Response{Loan: 1, Waited: time.Second})
		for _, got := range getAndGetMany(t, dial(t, h), transport.Request{Sender: 1, Wants: 2}) {
			if got.Loan != 0 || got.Waited != 0 {
				t.Errorf("a client got loan %d, waited %v", got.Loan, got.Waited)
			}
		}
		if slices.ContainsFunc(h.asked, borrows) {
			t.Errorf("a client's requests arrived as %+v", h.asked)
		}
	})
}

func TestOnlyMembersNameASenderInPlainHTTP(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	got := curl(t, addr, "GET", "/_gocache/g/k", "Gocache-Sender: 1", "Gocache-Wants: 2")
	if r, _ := h.last(); got.status != http.StatusOK || borrows(r) {
		t.Errorf("a client got %d, and its request arrived as %+v", got.status, r)
	}
	for _, line := range []string{"Gocache-Sender: x", "Gocache-Wants: -1"} {
		got := curl(t, addr, "GET", "/_gocache/g/k", "Gocache-Hop: 1", line)
		if got.status != http.StatusBadRequest {
			t.Errorf("%s: got %d, want 400", line, got.status)
		}
	}
}

func TestEveryHandlerMethodSeesBorrower(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: &lender{}})
	for _, plain := range []bool{false, true} {
		c := connect(t, transport.ClientConfig{Addr: addr, Plain: plain})
		for _, keys := range [][]string{
			{"held"}, {"cold"}, {"held", "cold"},
			manyOf(transport.MaxKeys, 0, strings.Repeat("long", 20)), // a large frame
		} {
			r := transport.Request{Group: "g", Key: keys[0], Peer: true, Sender: 7, Wants: 9}
			replies := []transport.Response{must(t, c, r)}
			r.Op, r.Key, r.Keys = transport.GetMany, "", keys
			for _, got := range append(replies, must(t, c, r).Items...) {
				if string(got.Value) != "from 7" || got.Loan != 9 {
					t.Fatalf("plain %v, %.20q: got %q, loan %d", plain, keys[0], got.Value, got.Loan)
				}
			}
		}
	}
}

func TestBatchedGetsMergeSenderWantsAndTime(t *testing.T) {
	gets := []struct {
		key                               string
		sender, wants, loan, sent, latest uint64
	}{
		{"held", 7, 0b0001, 0b0111, 3, 3},
		{"cold", 7, 0b0010, 0b0010, 1, 1}, // it is answered alone
		{"held", 7, 0b0100, 0b0111, 2, 3},
		{"held", 8, 0b1000, 0b1000, 4, 4},
		{"held", 8, 0, 0b1000, 0, 4},
		{"held", 0, 0, 0, 0, 0},
	}
	conn, in := framed(t, serve(t, transport.ServerConfig{Handler: &lender{}}))
	var frames []byte
	for i, get := range gets {
		r := transport.Request{Group: "g", Key: get.key, Peer: true, Sender: get.sender, Wants: get.wants, Sent: get.sent}
		frames = appendRequest(frames, uint64(i+1), r, time.Minute)
	}
	conn.Write(frames)
	replies := readReplies(t, in, len(gets))
	for i, get := range gets {
		got := replies[uint64(i+1)]
		if string(got.Value) != fmt.Sprint("from ", get.sender) || got.Loan != get.loan || got.Version != get.latest {
			t.Errorf("%+v: got %q with loan %04b and version %d", get, got.Value, got.Loan, got.Version)
		}
	}
}

func borrows(r transport.Request) bool { return r.Sender != 0 || r.Wants != 0 }

// forEachKey returns a handler that has the same answer for a Get and for each key of a GetMany.
func forEachKey(resp transport.Response) *handler {
	return &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
		return repeatedFor(r, resp)
	}}
}

func repeatedFor(r transport.Request, resp transport.Response) transport.Response {
	if r.Op == transport.GetMany {
		return transport.Response{Items: slices.Repeat([]transport.Response{resp}, len(r.Keys))}
	}
	return resp
}

// getAndGetMany sends r as a Get and as a GetMany, and returns the answers for all keys.
func getAndGetMany(t *testing.T, c *transport.Client, r transport.Request) []transport.Response {
	t.Helper()
	r.Group = "g"
	one := must(t, c, r)
	r.Op, r.Keys = transport.GetMany, []string{"a", "b"}
	many := must(t, c, r)
	if many.Code != transport.OK {
		t.Fatalf("GetMany: %v %s", many.Code, many.Text)
	}
	return append(many.Items, one)
}

// lender has the key "held" in memory. Its values name the request's Sender. Its loans are the
// request's Wants, and its versions are the request's Sent.
type lender struct{ handler }

func loanFor(r transport.Request) transport.Response {
	return transport.Response{Value: fmt.Append(nil, "from ", r.Sender), Loan: r.Wants, Version: r.Sent}
}

// Serve implements transport.Handler.
func (*lender) Serve(_ context.Context, r transport.Request) transport.Response {
	return repeatedFor(r, loanFor(r))
}

// ServeCached implements transport.CachedHandler.
func (*lender) ServeCached(r transport.Request) (transport.Response, bool) {
	return loanFor(r), r.Key == "held"
}

// ServeManyCached implements transport.CachedManyHandler.
func (*lender) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	for i, key := range r.Keys {
		if key == "held" {
			items[i] = loanFor(r)
		} else {
			missing = append(missing, i)
		}
	}
	return missing
}
