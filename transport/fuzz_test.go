package transport_test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/pb"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const host = " HTTP/1.1\r\nHost: x\r\n"

// FuzzServer sends anything to a server whose Handler never fails. The server must reply or close
// the connection. It must not reply with a status of 5xx, except when net/http refuses an HTTP
// version or an encoding.
func FuzzServer(f *testing.F) {
	for _, text := range []string{
		"GET /_gocache/g/k" + host + "\r\n", "GET /_gocache/g/k HTTP/1.0\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		"HEAD /_gocache/g/%2F%00" + host + "Accept: application/x-protobuf\r\n\r\nGET /" + host + "\r\n",
		"PUT /_gocache/g/k" + host + "Cache-Control: max-age=5\r\nContent-Length: 3\r\n\r\nabcDELETE /_gocache/g" + host + "\r\n",
		"PUT /_gocache/g/k" + host + "Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
		"POST /_gocache/g" + host + "\r\n",
		"GET /_gocache/g/k" + host + "Gocache-Hop: 1\r\nGocache-Timeout: 5\r\nGocache-Auth: 1 s 2 00\r\n\r\n",
		"GET /_gocache/g/k" + host + "Gocache-Hop: 1\r\nGocache-Sender: 7\r\nGocache-Wants: 9\r\n\r\n",
		"\x16\x03\x01\x00", "\r\n\r\n",
		"GET /_gocache/" + host + "Connection: Upgrade\r\nUpgrade: gocache\r\n\r\n",
		"CONNECT x:1" + host + "\r\n",
	} {
		f.Add([]byte(text), false)
		f.Add([]byte(text), true)
	}
	plain := serve(f, transport.ServerConfig{Handler: fixed(tom)})
	keyed := serve(f, transport.ServerConfig{Handler: fixed(tom), Key: []byte("k"), GroupcacheCompat: true})
	f.Fuzz(func(t *testing.T, text []byte, key bool) {
		addr := plain
		if key {
			addr = keyed
		}
		for _, status := range statuses(t, addr, text) {
			if status >= 500 && status != http.StatusNotImplemented && status != http.StatusHTTPVersionNotSupported {
				t.Fatalf("got %d", status)
			}
		}
	})
}

// statuses sends text, and returns the statuses of all replies.
func statuses(t *testing.T, addr string, text []byte) []int {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(patience))
	conn.Write(text) // an error means that the server has closed the connection
	conn.(*net.TCPConn).CloseWrite()
	out, err := io.ReadAll(conn)
	if ne := net.Error(nil); errors.As(err, &ne) && ne.Timeout() {
		t.Fatalf("no end of the reply: %q", out)
	}
	var all []int
	for _, line := range statusLine.FindAllSubmatch(out, -1) {
		status, _ := strconv.Atoi(string(line[1]))
		all = append(all, status)
	}
	return all
}

// statusLine matches the start of a reply. No body in these tests matches it.
var statusLine = regexp.MustCompile(`HTTP/1\.[01] (\d{3})`)

// FuzzFramesToAServer sends anything to a server. It must reply with valid frames only, and keep
// serving others.
func FuzzFramesToAServer(f *testing.F) {
	for _, text := range hostile() {
		f.Add(text)
	}
	f.Add(appendRequest(nil, 1, transport.Request{Group: "g", Key: "k"}, 0))
	f.Add(appendRequest(appendSignal(nil, kindCancel, 1), 1, aRequest, time.Second))
	f.Add(appendRequest(nil, 1, aTracedRequest, time.Second))
	f.Add(appendRequest(appendRequest(nil, 1, aBorrowingRequest, 0), 2, aBorrowingRequest, 0))
	f.Add(appendRequest(nil, 2, transport.Request{Op: transport.GetMany, Group: "g", Keys: []string{"a"}}, 0))
	f.Add(appendRequest(nil, 3, transport.Request{Op: transport.GetMany, Group: "g", Keys: manyOf(5, 0, "held", "miss"), Peer: true}, 0))
	l := newPipes()
	s := transport.NewServer(transport.ServerConfig{Handler: &heldMany{handler{limit: 1 << 10, serve: echoKeys}}})
	s.Start(l)
	f.Cleanup(func() { s.Close() })
	f.Fuzz(func(t *testing.T, b []byte) {
		conn, err := l.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, shake.Request(wire.Prefix, ""))
		in := bufio.NewReader(conn)
		if _, err := http.ReadResponse(in, nil); err != nil {
			t.Fatal(err)
		}
		go func() {
			conn.Write(b)
			conn.Close() // after the server has read it
		}()
		for {
			kind, message, err := readFrame(in)
			if err != nil {
				break
			}
			var reply pb.Reply
			if kind != kindReply && kind != kindPong || kind == kindReply && proto.Unmarshal(message, &reply) != nil {
				t.Fatalf("answered %d %q", kind, message)
			}
		}
	})
}

// FuzzFramesToAClient has a member send anything to a client. The client's request must end, and
// may return only a value that was sent.
func FuzzFramesToAClient(f *testing.F) {
	f.Add(appendReply(nil, 4096, tom, true))
	f.Add(appendReply(nil, 4096, aLoan, true))
	f.Add(appendSignal(appendSignal(nil, kindGoAway, 0), kindPing, 1))
	f.Add(appendSignal(nil, kindLarge, 4096))
	for _, text := range hostile() {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		l := newPipes()
		defer l.Close()
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go fool(conn, b)
			}
		}()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		defer c.Close()
		resp, err := c.Do(t.Context(), transport.Request{Group: "g"})
		if err == nil && !bytes.Contains(b, resp.Value) {
			t.Fatalf("got %v %q", resp.Code, resp.Value)
		}
	})
}

// fool upgrades a connection, and answers the first frame with text.
func fool(conn net.Conn, text []byte) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	if _, err := http.ReadRequest(in); err != nil {
		return
	}
	conn.Write(welcome(shake, ""))
	if _, _, err := readFrame(in); err == nil {
		conn.Write(text)
	}
}
