package transport_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var update = flag.Bool("update", false, "write testdata instead of comparing with it")

// TestGoldenWire pins the bytes of plain HTTP. If it fails, members of different versions would not
// understand each other. Correct the code then, and not the file.
func TestGoldenWire(t *testing.T) {
	const path = "testdata/wire.golden"
	var recorded tape
	synctest.Test(t, func(t *testing.T) { // fake time starts at a fixed second
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: goldenHandler(), Member: "a"})
		s.Start(l)
		defer s.Close()
		record(t, l, &recorded)
		recordSignatures(&recorded)
	})
	if *update {
		if err := os.WriteFile(path, recorded.text.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got, lines := bytes.Split(recorded.text.Bytes(), []byte("\n")), bytes.Split(want, []byte("\n"))
	for i := range min(len(got), len(lines)) {
		if !bytes.Equal(got[i], lines[i]) {
			t.Fatalf("%s:%d: got\n%s\nwant\n%s", path, i+1, got[i], lines[i])
		}
	}
	if len(got) != len(lines) {
		t.Errorf("%d lines, %s has %d", len(got), path, len(lines))
	}
}

func goldenHandler() *handler {
	return &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
		if r.Op == transport.GetMany {
			absent := transport.Response{Code: transport.NotFound, Text: "not found"}
			return transport.Response{Items: []transport.Response{tom, {}, absent}[:len(r.Keys)]}
		}
		switch r.Key {
		case "absent":
			return transport.Response{Code: transport.NotFound, Text: "not found"}
		case "busy":
			return transport.Response{Code: transport.Overloaded, Text: "too many loads"}
		case "lent":
			return aLoan
		case "lent-absent":
			return transport.Response{Code: transport.NotFound, Loan: 1, Waited: time.Second}
		case "long":
			return transport.Response{Value: bytes.Repeat([]byte("0123"), transport.MinCutValue), Version: 7, NoStore: true}
		case "stale":
			return aLife
		case "forever":
			return transport.Response{Value: []byte("630"), Source: "origin"}
		}
		return tom
	}}
}

// record sends requests with a Client, and then some that no Client sends.
func record(t *testing.T, l *pipes, to *tape) {
	c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0", Plain: true})
	defer c.Close()
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := l.dial(ctx, network, addr)
		return &taped{conn, to}, err
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, r := range []transport.Request{
		{Group: "scores", Key: "Tom"},
		{Group: "a/b", Key: "../käse +%\x00", Peer: true, CachedOnly: true},
		{Group: "scores", Key: "forever", Peer: true},
		{Group: "scores", Key: "absent", Peer: true},
		{Group: "scores", Key: "busy"},
		{Op: transport.Set, Group: "scores", Key: "", Value: []byte("v"), TTL: time.Second},
		{Op: transport.Set, Group: "scores", Key: "Tom", Peer: true, Version: 1795159980123456789},
		{Op: transport.Remove, Group: "scores", Key: "Tom", Peer: true},
		{Op: transport.Purge, Group: "scores"},
		{Op: transport.Get, Key: "no group"},
		{Op: transport.GetMany, Group: "scores", Keys: []string{"Tom", "", "absent"}},
		{Op: transport.GetMany, Group: "scores", Keys: []string{"Tom"}, Peer: true},
		aTracedRequest,
		anUpdate,
		aFlaggedRequest,
		aBorrowingRequest,
		{Group: "scores", Key: "lent-absent", Peer: true, Sender: 7},
		aPartRequest,
		aSetWithLife,
		aStaleSet,
		aStalePeek,
	} {
		if _, err := c.Do(ctx, r); err != nil {
			t.Fatal(err)
		}
	}
	for _, request := range []string{
		"GET /_gocache/scores/Tom HTTP/1.1\r\nHost: x\r\nAccept: application/x-protobuf\r\nConnection: close\r\n\r\n",
		"GET /_gocache/scores/forever HTTP/1.1\r\nHost: x\r\nAccept: application/x-protobuf\r\nConnection: close\r\n\r\n",
		"HEAD /_gocache/scores/Tom HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
		"PATCH /_gocache/scores HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
	} {
		conn, err := l.dial(ctx, "", "")
		if err != nil {
			t.Fatal(err)
		}
		taped := taped{conn, to}
		taped.Write([]byte(request))
		for buf := make([]byte, 4096); err == nil; {
			_, err = taped.Read(buf)
		}
		conn.Close()
	}
}

// recordSignatures records the signatures of two writes, a read, and a read that borrows.
func recordSignatures(to *tape) {
	s := auth.NewSigner(auth.NewKeyring([]byte("secret")))
	s.Session = "SESSION"
	for _, method := range []string{"PUT", "DELETE", "GET"} {
		r := httptest.NewRequest(method, "/_gocache/a%2Fb/k", nil)
		for _, field := range []string{"Gocache-Hop", "Gocache-Ttl", "Cache-Control", "Gocache-Version"} {
			r.Header.Set(field, "of "+field)
		}
		s.Sign(r, []byte("body"))
		to.add('>', []byte(method+" is signed "+r.Header.Get("Gocache-Auth")))
	}
	r := httptest.NewRequest("GET", "/_gocache/g/k", nil)
	r.Header = http.Header{"Gocache-Hop": {"1"}, "Gocache-Sender": {"7"}, "Gocache-Wants": {"9"}}
	s.Sign(r, nil)
	to.add('>', []byte("GET that borrows is signed "+r.Header.Get("Gocache-Auth")))
}

// tape records what passes over connections. Lines that were written begin with ">", and lines that
// were read with "<".
type tape struct {
	mu   sync.Mutex // guards the fields below
	text bytes.Buffer
}

func (w *tape) add(side byte, b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for line := range bytes.Lines(b) {
		fmt.Fprintf(&w.text, "%c %q\n", side, line)
	}
}

// taped is a client's connection that is recorded on a tape.
type taped struct {
	net.Conn
	tape *tape
}

// Read implements net.Conn.
func (c *taped) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.tape.add('<', b[:n])
	return n, err
}

// Write implements net.Conn.
func (c *taped) Write(b []byte) (int, error) {
	c.tape.add('>', b)
	return c.Conn.Write(b)
}

var (
	aRequest = transport.Request{
		Op: transport.Set, Group: "scores", Key: "Tom\x00", Value: []byte("630"), TTL: time.Minute, Peer: true, Version: 1795159980123456789,
	}
	aSentRequest   = transport.Request{Op: transport.Set, Group: "scores", Key: "Tom", Value: []byte("630"), Peer: true, Sent: 7}
	aTracedRequest = transport.Request{Group: "scores", Key: "Tom", Peer: true, Trace: someTrace}

	aFlaggedRequest = transport.Request{
		Op: transport.Set, Group: "scores", Key: "Tom", Value: []byte("630"), Peer: true, Version: 7, Flags: 1 << 31,
	}
	anUpdate = transport.Request{Op: transport.Update, Group: "scores", Key: "Tom", Change: &transport.Change{
		Op: 6, ID: 1, Data: []byte("630"), Flags: 2, TTL: 3 * time.Second, CAS: 4, Delta: 5, Create: true, Initial: 7,
	}}

	aReply = transport.Response{Value: []byte("630"), TTL: time.Second, Version: 7, Hit: true, Source: "local"}

	aBorrowingRequest = transport.Request{Group: "scores", Key: "lent", Peer: true, Sender: 7, Wants: 1 << 63}
	aPartRequest      = transport.Request{Group: "scores", Key: "long", Peer: true, Part: &transport.Part{From: -3, Bytes: 3}}
	aLoan             = transport.Response{Value: []byte("630"), Version: 7, Loan: 3, Waited: time.Millisecond}

	aSetWithLife = transport.Request{Op: transport.Set, Group: "scores", Key: "Tom", Peer: true, Version: 7, TTL: time.Second, Life: "\x01\xfe"}
	aStaleSet    = transport.Request{Op: transport.Set, Group: "scores", Key: "Tom", Peer: true, Version: 7, Life: "\x01\xff", Stale: true}
	aStalePeek   = transport.Request{Group: "scores", Key: "stale", Peer: true, CachedOnly: true, Stale: true}
	aLife        = transport.Response{Value: []byte("630"), Version: 7, Hit: true, Life: "\x01\xff"}
)

// TestGoldenFrames pins the bytes of frames, as TestGoldenWire does for plain HTTP.
func TestGoldenFrames(t *testing.T) {
	const path = "testdata/frames.golden"
	h := auth.Handshake{Host: "10.0.0.1:9999", Session: "SESSION", ClientNonce: "CLIENT", ServerNonce: "SERVER"}
	first := h
	first.Session = ""
	many := transport.Request{Op: transport.GetMany, Group: "scores", Keys: []string{"Tom", ""}, CachedOnly: true}
	var got bytes.Buffer
	for _, line := range []struct {
		what  string
		bytes []byte
	}{
		{"upgrade", []byte(first.Request(wire.Prefix, ""))},
		{"upgrade of a further lane", []byte(h.Request(wire.Prefix, ""))},
		{"welcome", welcome(h, "")},
		{"welcome with a key", welcome(h, "secret")},
		{"proof", wire.AppendProof(nil, h.Proof([]byte("secret"), auth.SideClient))},
		{"get", appendRequest(nil, 4097, transport.Request{Group: "scores", Key: "Tom", Peer: true}, time.Second)},
		{"get of a trace", appendRequest(nil, 4097, aTracedRequest, time.Second)},
		{"set", appendRequest(nil, 1, aRequest, 0)},
		{"set without a version", appendRequest(nil, 1, aSentRequest, 0)},
		{"remove", appendRequest(nil, 2, transport.Request{Op: transport.Remove, Group: "scores", Key: "Tom"}, 0)},
		{"purge", appendRequest(nil, 3, transport.Request{Op: transport.Purge, Group: "scores", Peer: true, Version: 7}, 0)},
		{"update", appendRequest(nil, 5, anUpdate, 0)},
		{"set with flags", appendRequest(nil, 6, aFlaggedRequest, 0)},
		{"reply with flags", appendReply(nil, 6, transport.Response{Value: []byte("630"), Flags: 1 << 31, Version: 7}, true)},
		{"get many", appendRequest(nil, 4, many, time.Hour)},
		{"reply to a peer", appendReply(nil, 4097, aReply, true)},
		{"reply to a client", appendReply(nil, 4097, aReply, false)},
		{"error", appendReply(nil, 1, transport.Response{Code: transport.Origin, Text: "down"}, true)},
		{"cancel", appendSignal(nil, kindCancel, 4097)},
		{"ping", appendSignal(nil, kindPing, 1)},
		{"pong", appendSignal(nil, kindPong, 1)},
		{"go away", appendSignal(nil, kindGoAway, 0)},
		{"large", appendSignal(nil, kindLarge, 4097)},
		{"get that borrows", appendRequest(nil, 7, aBorrowingRequest, 0)},
		{"reply with a loan", appendReply(nil, 7, aLoan, true)},
		{"get of a part", appendRequest(nil, 8, aPartRequest, 0)},
		{"reply with a part", appendReply(nil, 8, transport.Response{Value: []byte("123"), Whole: &transport.Whole{Bytes: 1 << 17, Digest: 9}}, true)},
		{"reply that must not be kept", appendReply(nil, 9, transport.Response{Value: []byte("630"), NoStore: true}, true)},
		{"set with a life", appendRequest(nil, 10, aSetWithLife, 0)},
		{"stale set", appendRequest(nil, 11, aStaleSet, 0)},
		{"get that accepts a stale value", appendRequest(nil, 12, aStalePeek, 0)},
		{"reply with a life", appendReply(nil, 12, aLife, true)},
	} {
		fmt.Fprintf(&got, "%s: %q\n", line.what, line.bytes)
	}
	if *update {
		if err := os.WriteFile(path, got.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Errorf("got\n%s\nwant\n%s", got.Bytes(), want)
	}
}
