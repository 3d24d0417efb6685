package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport"
)

func TestEveryCodeHasItsStatus(t *testing.T) {
	for code, status := range map[transport.Code]int{
		transport.NotFound: 404, transport.NotCached: 504, transport.UnknownGroup: 404, transport.Superseded: 409,
		transport.BadRequest: 400, transport.TooLarge: 413, transport.Unauthorized: 401, transport.Origin: 502,
		transport.Timeout: 504, transport.Overloaded: 503, transport.Unreachable: 503, transport.Unavailable: 503,
		transport.Internal: 500,
	} {
		addr := serve(t, transport.ServerConfig{Handler: answer(transport.Response{Code: code, Text: "why"})})
		retry := map[int]string{503: "1"}[status]
		challenge := map[int]string{401: `Bearer realm="p2pcache"`}[status] // RFC 9110, 15.5.2
		header := map[string]string{
			"Gocache-Error": code.String(), "Retry-After": retry, "Cache-Control": "no-store", "Content-Length": "4",
			"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff", "Www-Authenticate": challenge,
		}
		expect(t, curl(t, addr, "GET", "/_gocache/g/k"), status, "why\n", header)
		expect(t, curl(t, addr, "HEAD", "/_gocache/g/k"), status, "", header)
	}
}

func TestMalformedRequestsAreRefused(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	for _, test := range []struct {
		method, path string
		line         string
		status       int
		allow        string
	}{
		{"GET", "/_gocache/", "", 400, ""},
		{"HEAD", "/_gocache/", "", 400, ""},
		{"DELETE", "/_gocache/", "", 400, ""},
		{"POST", "/_gocache/", "", 400, ""},
		{"GET", "/_gocache/x", "", 400, ""},
		{"HEAD", "/_gocache/x", "", 400, ""},
		{"GET", "/_gocache//k", "", 400, ""},
		{"PUT", "/_gocache//k", "", 400, ""},
		{"DELETE", "/_gocache//", "", 400, ""},
		{"GET", "/_gocache/g/k?query", "", 400, ""},
		{"DELETE", "/_gocache/g/why?", "", 400, ""},
		{"DELETE", "/_gocache/g?", "", 400, ""},
		{"DELETE", "/_gocache/g?prefix", "", 400, ""},
		{"DELETE", "/_gocache/g?prefix=", "", 400, ""},
		{"DELETE", "/_gocache/g?prefix=a&x=b", "", 400, ""},
		{"DELETE", "/_gocache/g?prefix=%", "", 400, ""},
		{"DELETE", "/_gocache/g/k?prefix=a", "", 400, ""},
		{"POST", "/_gocache/g?prefix=a", "", 400, ""},
		{"GET", "/_gocache/g?prefix=a", "", 400, ""},
		{"GET", "/_gocache/g/%", "", 400, ""},
		{"GET", "/_gocache/g/%zz", "", 400, ""},
		{"GET", "/_gocache/%4/k", "", 400, ""},
		{"GET", "/_gocache/g/k\x00", "", 400, ""},
		{"GET", "/_gocache/g/k", "Content-Length: 1", 400, ""},
		{"DELETE", "/_gocache/g", "Content-Length: 1", 400, ""},
		{"GET", "/_gocache/g/k", "Gocache-Timeout: x", 400, ""},
		{"DELETE", "/_gocache/g/k", `If-Match: "x"`, 400, ""},
		{"DELETE", "/_gocache/g", "If-None-Match: *", 400, ""},
		{"PUT", "/_gocache/g/k", "Content-Range: bytes 0-0/3", 400, ""},
		{"PUT", "/_gocache/x", "", 405, "POST, DELETE"},
		{"POST", "/_gocache/x", "", 400, ""},
		{"POST", "/_gocache/g/k", "", 405, "GET, HEAD, PUT, DELETE"},
		{"PATCH", "/_gocache/g/k", "", 405, "GET, HEAD, PUT, DELETE"},
		{"get", "/_gocache/g/k", "", 405, "GET, HEAD, PUT, DELETE"},
		{"GET", "/", "", 404, ""},
		{"GET", "/_gocache", "", 404, ""},
		{"GET", "//_gocache/g/k", "", 404, ""},
		{"GET", "/x/../_gocache/g/k", "", 404, ""},
		{"GET", "/%5Fgocache/g/k", "", 404, ""},
		{"OPTIONS", "*", "", 200, ""},
	} {
		lines := []string{"Connection: close"}
		if test.line != "" {
			lines = append(lines, test.line)
		}
		got := curl(t, addr, test.method, test.path, append(lines, "\r\n0\r\n")...)
		if got.status != test.status || got.header.Get("Allow") != test.allow {
			t.Errorf("%s %q %s: got %d, Allow %q", test.method, test.path, test.line, got.status, got.header.Get("Allow"))
		}
		if test.method == "HEAD" && got.body != "" || test.method != "HEAD" && test.status != 200 && got.body == "" {
			t.Errorf("%s %q: the body is %q", test.method, test.path, got.body)
		}
	}
	if r, n := h.last(); n != 0 {
		t.Errorf("%+v reached the Handler", r)
	}
}

// TestATooLongBodyIsRefusedBeforeItIsRead announces a long body, and sends nothing of it, or no
// end.
func TestATooLongBodyIsRefusedBeforeItIsRead(t *testing.T) {
	h := &handler{limit: 10}
	addr := serve(t, transport.ServerConfig{Handler: h})
	const put = "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"
	for name, text := range map[string]string{
		"100-continue":     put + "Content-Length: 11\r\nExpect: 100-continue\r\n\r\n",
		"a lying length":   put + "Content-Length: 999999999999999\r\n\r\n",
		"chunks":           put + "Transfer-Encoding: chunked\r\n\r\nfffff\r\n" + strings.Repeat("x", 0xfffff),
		"a chunk's length": put + "Transfer-Encoding: chunked\r\n\r\n7fffffffffffffff\r\n" + strings.Repeat("x", 512<<10),
	} {
		t.Run(name, func(t *testing.T) {
			got := raw(t, addr, text)[0]
			if got.status != 413 || got.header.Get("Gocache-Error") != "too-large" || !got.last {
				t.Errorf("got %d %v", got.status, got.header)
			}
		})
	}
	if _, n := h.last(); n != 0 {
		t.Error("it reached the Handler")
	}
}

func TestAnEmptyChunkedBodyIsNoBody(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	const chunked = " HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
	for request, status := range map[string]int{
		"GET /_gocache/g/k": 200, "DELETE /_gocache/g/k": 204, "DELETE /_gocache/g": 204, "DELETE /_gocache/g?prefix=a": 204,
	} {
		if got := raw(t, addr, request+chunked+"0\r\n\r\n")[0]; got.status != status || got.last {
			t.Errorf("%s: got %d, last %v; want %d and an open connection", request, got.status, got.last, status)
		}
		if got := raw(t, addr, request+chunked+"1\r\nx\r\n0\r\n\r\n")[0]; got.status != 400 {
			t.Errorf("%s with content: got %d, want 400", request, got.status)
		}
	}
	if _, n := h.last(); n != 4 {
		t.Errorf("%d requests reached the Handler, want 4", n)
	}
}

// TestChunkedHTTP10BodyIsRejected sends a chunked body in HTTP/1.0, which net/http ignores.
func TestChunkedHTTP10BodyIsRejected(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	const put = "PUT /_gocache/g/k HTTP/1.0\r\nHost: x\r\n"
	if got := raw(t, addr, put+"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n")[0]; got.status != 400 {
		t.Errorf("got %d", got.status)
	}
	if _, n := h.last(); n != 0 {
		t.Error("it reached the Handler")
	}
	if got := raw(t, addr, put+"Content-Length: 1\r\n\r\na")[0]; got.status != 204 {
		t.Errorf("got %d", got.status)
	}
}

func TestATruncatedBodyIsNotStored(t *testing.T) {
	h := &handler{}
	addr := serve(t, transport.ServerConfig{Handler: h})
	for _, text := range []string{"Content-Length: 5\r\n\r\nabcd", "Transfer-Encoding: chunked\r\n\r\n5\r\nabcde\r\n"} {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(conn, "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"+text)
		conn.(*net.TCPConn).CloseWrite()
		if got := readReply(t, bufio.NewReader(conn), "PUT "); got.status != 400 {
			t.Errorf("%q: got %d", text, got.status)
		}
		conn.Close()
	}
	if _, n := h.last(); n != 0 {
		t.Error("it reached the Handler")
	}
}

func TestRefusedRequestsLeaveTheConnectionUsable(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: answer(tom)})
	const get = "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n"
	got := raw(t, addr,
		"PATCH /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n", get,
		"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nGocache-Timeout: x\r\n\r\n", get)
	for i, status := range []int{405, 200, 400, 200} {
		if got[i].status != status {
			t.Errorf("reply %d is %d, want %d", i, got[i].status, status)
		}
	}
}

// unwanted are the headers of requests that are refused before their bodies are read, with the
// status of the reply.
var unwanted = map[string]int{
	"PUT /_gocache/g/k HTTP/1.1\r\nGocache-Hop: 1\r\n":                                                      401,
	"PUT /_gocache/g/k HTTP/1.1\r\nAuthorization: Bearer wrong\r\n":                                         401,
	"PUT /_gocache/g/k HTTP/1.1\r\nX-Forwarded-For: 192.0.2.1\r\n":                                          401,
	"PUT /_gocache/none/k HTTP/1.1\r\n":                                                                     404,
	"PUT /_gocache/g/k HTTP/1.1\r\nGocache-Ttl: x\r\n":                                                      400,
	"PUT /_gocache/g/k?query HTTP/1.1\r\n":                                                                  400,
	"POST /_gocache/g/k HTTP/1.1\r\n":                                                                       405,
	"GET /_gocache/ HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: gocache\r\n":                                400,
	"GET /_gocache/g/k HTTP/1.1\r\n":                                                                        400,
	"GET /_gocache/ HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: gocache\r\nAuthorization: Bearer wrong\r\n": 401,
}

// TestAnUnwantedBodyIsNotWaitedFor sends the headers with a part of the body, or nothing of it.
func TestAnUnwantedBodyIsNotWaitedFor(t *testing.T) {
	for head, status := range unwanted {
		for _, rest := range []string{
			"Content-Length: 5\r\n\r\n", "Content-Length: 5\r\n\r\nab", "Content-Length: 60000000\r\n\r\nab", "Expect: 100-continue\r\nContent-Length: 5\r\n\r\n",
			"Transfer-Encoding: chunked\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n5\r\nab",
		} {
			cfg := transport.ServerConfig{Handler: &handler{}}
			if status == 401 {
				cfg.Key, cfg.Token = []byte("k"), "t0ken"
			}
			inBubble(t, cfg, func(t *testing.T, _ *transport.Client, l *pipes) {
				conn, _ := l.dial(t.Context(), "", "")
				defer conn.Close()
				began := time.Now()
				var wait time.Duration // only the first chunk tells whether a GET has a body
				if status == 400 && strings.HasPrefix(head, "GET") && strings.HasSuffix(rest, "chunked\r\n\r\n") {
					wait = 5 * time.Second
				}
				io.WriteString(conn, head+"Host: x\r\n"+rest)
				got := readReply(t, bufio.NewReader(conn), head)
				if took := time.Since(began); got.status != status || !got.last || took > wait {
					t.Errorf("%q: got %d after %v, last %v, want %d within %v", head+rest, got.status, took, got.last, status, wait)
				}
				io.Copy(io.Discard, conn)
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("%q: the connection is held for %v", head+rest, took)
				}
			})
		}
	}
}

// TestRefusedUploadReceivesReason sends a body that does not fit into the buffers between client
// and server.
func TestRefusedUploadReceivesReason(t *testing.T) {
	secure, client := certificates(t)
	for name, cfg := range map[string]*tls.Config{"plain": nil, "TLS": secure} {
		addr := serve(t, transport.ServerConfig{Handler: &handler{}, Token: "t0ken", TLS: cfg})
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		// With a small buffer, a small body is enough. A slow machine could not send a large one in
		// the time for which the server reads on.
		conn.(*net.TCPConn).SetWriteBuffer(64 << 10)
		if cfg != nil {
			client.ServerName = "127.0.0.1"
			conn = tls.Client(conn, client)
		}
		const length = 2 << 20
		io.WriteString(conn, "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer wrong\r\nContent-Length: "+itoa(length)+"\r\n\r\n")
		if n, err := conn.Write(make([]byte, length)); err != nil {
			t.Errorf("%s: after %d bytes: %v", name, n, err)
		}
		if got := readReply(t, bufio.NewReader(conn), "PUT "); got.status != 401 {
			t.Errorf("%s: got %d", name, got.status)
		}
	}
}

func TestAPanickingHandlerFailsItsRequestAlone(t *testing.T) {
	h := &handler{}
	h.serve = func(_ context.Context, r transport.Request) transport.Response {
		if r.Key == "boom" {
			panic(http.ErrAbortHandler)
		}
		return tom
	}
	var log strings.Builder
	s := transport.NewServer(transport.ServerConfig{Handler: h, Logger: zerolog.New(&log)})
	addr := start(t, s)
	expect(t, curl(t, addr, "GET", "/_gocache/g/boom"), 500, "internal error\n", map[string]string{"Gocache-Error": "internal"})
	expect(t, curl(t, addr, "GET", "/_gocache/g/k"), 200, "630", nil)
	s.Close()
	if !strings.Contains(log.String(), "request handler panicked") || !strings.Contains(log.String(), "TestAPanickingHandler") {
		t.Errorf("the log says %.500s", log.String())
	}
}

// lines collects a log. It is safe for concurrent use.
type lines struct {
	mu  sync.Mutex // guards the fields below
	buf bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// TestOutsidersDoNotFloodLog causes each kind of log line 300 times at once, with all levels
// enabled.
func TestOutsidersDoNotFloodLog(t *testing.T) {
	secure, _ := certificates(t)
	panics := &handler{serve: func(context.Context, transport.Request) transport.Response { panic("\x1b[31mred") }}
	const get = "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"
	for name, test := range map[string]struct {
		cfg        transport.ServerConfig
		text, line string
	}{
		"TLS that is none":  {transport.ServerConfig{Handler: &handler{}, TLS: secure}, "\x1b[31mred\r\n\r\n", "HTTP connection failed"},
		"unsigned requests": {transport.ServerConfig{Handler: &handler{}, Key: []byte("k")}, get + "\r\n", "request refused"},
		"wrong tokens":      {transport.ServerConfig{Handler: &handler{}, Token: "t"}, get + "Authorization: Bearer x\r\n\r\n", "request refused"},
		"panics":            {transport.ServerConfig{Handler: panics}, get + "\r\n", "panicked"},
	} {
		t.Run(name, func(t *testing.T) {
			var log lines
			test.cfg.Logger = zerolog.New(zerolog.ConsoleWriter{Out: &log, NoColor: true})
			inBubble(t, test.cfg, func(t *testing.T, _ *transport.Client, l *pipes) {
				for range 300 {
					conn, _ := l.dial(t.Context(), "", "")
					io.WriteString(conn, test.text)
					synctest.Wait()
					conn.Close()
				}
			})
			if n := strings.Count(log.String(), test.line); n < 1 || n > 20 {
				t.Errorf("300 of them were logged %d times", n)
			}
			if strings.ContainsRune(log.String(), '\x1b') {
				t.Errorf("what a stranger sent is in the log as it came: %q", log.String())
			}
		})
	}
}
