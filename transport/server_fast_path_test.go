package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
)

// held is a Handler that can answer some keys without waiting, but not others.
type held struct {
	handler
	mu          sync.Mutex // guards the fields below
	fastReplies int        // by the fast path
}

// ServeCached implements transport.CachedHandler.
func (h *held) ServeCached(r transport.Request) (transport.Response, bool) {
	resp := transport.Response{Value: []byte("value of " + r.Key), TTL: 90 * time.Second, Version: 7, Hit: true, Source: "local"}
	if strings.HasPrefix(r.Key, "large") {
		resp.Value = make([]byte, 64<<10)
	}
	if r.Group != "g" || strings.HasPrefix(r.Key, "miss") || r.MaxReply > 0 && len(resp.Value) > r.MaxReply {
		return transport.Response{}, false
	}
	if r.MaxReply > 0 {
		h.mu.Lock()
		h.fastReplies++
		h.mu.Unlock()
	}
	return resp, true
}

// takeFastReplies returns the number of replies by the fast path since its last call.
func (h *held) takeFastReplies() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.fastReplies
	h.fastReplies = 0
	return n
}

const fastGet = "GET /_gocache/g/k%2F1 HTTP/1.1\r\nHost: 127.0.0.1:9999\r\nUser-Agent: curl/8\r\nAccept: */*\r\n\r\n"

// fastPathSeeds are requests that the fast path takes, and others that look almost like them.
var fastPathSeeds = []string{
	fastGet,
	fastGet + fastGet,
	fastGet + "\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/ HTTP/1.1\r\nHost: [::1]:9\r\nConnection: keep-alive\r\naccept: application/octet-stream\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\ntraceparent: 00-4bf92f-01\r\ntracestate: a=1,b=2\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAccept-Language: en\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost:\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: a b\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost : x\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n Content-Length: 5\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nUser-Agent: a\nContent-Length: 5\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nUser-Agent: a\rb\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\nHost: x\n\n",
	"GET /_gocache/g/k HTTP/1.0\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.10\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k?q HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k#f HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/%zz HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/% HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/%00%ff/..//. HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/%2e%2e/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache//k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/ HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET  /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k  HTTP/1.1\r\nHost: x\r\n\r\n",
	"\r\nGET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET http://x/_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"HEAD /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nIf-None-Match: \"7-10\"\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nRange: bytes=1-2\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAccept: application/x-protobuf\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nGocache-Hop: 1\r\n\r\n",
	"GET /_gocache/g/miss HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/large HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/none/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na" + fastGet,
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nUser-Agent: ü\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer wrong\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nauthorization: bearer  t \r\nAccept-Language: en\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer wrong\r\nAuthorization: Bearer t\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic OnQ=\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: Basic OnQ=\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: P2pcache 1 00\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 10.0.0.1\r\n\r\n",
	"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nGocache-Member: other\r\n\r\n",
	"GET /_gocache/g/a+b@ü HTTP/1.1\r\nHost: x\r\n\r\n",
	"GET /_gocache/g/k? HTTP/1.1\r\nHost: x\r\n\r\n",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nAuthorization: Bearer t\r\n\r\na",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: +1\r\n\r\na",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nOrigin: http://y\r\n\r\na",
	"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"DELETE /_gocache/g?prefix=a HTTP/1.1\r\nHost: x\r\n\r\n",
	"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
}

// FuzzFastPath sends the same texts to a server with the fast path and to one without it, and
// compares the replies.
func FuzzFastPath(f *testing.F) {
	for _, first := range fastPathSeeds {
		f.Add([]byte(first), []byte(fastGet))
		f.Add([]byte(fastGet), []byte(first))
	}
	var fast, plain []string
	for _, cfg := range []transport.ServerConfig{
		{},
		{Token: "t", GuardWrites: true},
		{Key: []byte("k"), Encryption: transport.EncryptionRequired},
	} {
		cfg.Handler, cfg.Member = &held{}, "m"
		fast = append(fast, serve(f, cfg))
		plain = append(plain, serveByNetHTTP(f, transport.NewServer(cfg)))
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		if len(bytes.TrimLeft(first, "\r\n")) < 4 || len(second) < 4 {
			t.Skip("net/http replies to the beginning of a request only where it is the connection's first")
		}
		for i := range fast {
			got, want := conversation(t, fast[i], first, second), conversation(t, plain[i], first, second)
			if !slices.Equal(got, want) {
				t.Errorf("server %d, %q, %q: got %q, want %q", i, first, second, got, want)
			}
		}
	})
}

func serveByNetHTTP(tb testing.TB, s *transport.Server) string {
	l := listen(tb)
	server := &http.Server{Handler: s, ReadTimeout: plainhttp.ReadTimeout}
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(withoutBlankLines{l}) })
	tb.Cleanup(func() { server.Close(); serving.Wait(); s.Close() })
	return l.Addr().String()
}

// withoutBlankLines makes net/http ignore empty lines before a request, as the Server does.
type withoutBlankLines struct{ net.Listener }

func (l withoutBlankLines) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &filteredConn{TCPConn: conn.(*net.TCPConn)}, nil
}

type filteredConn struct {
	*net.TCPConn
	blanks plainhttp.BlankLineFilter
}

func (c *filteredConn) Read(b []byte) (int, error) { return c.blanks.Read(c.TCPConn, b) }

// conversation sends texts on one connection and returns the replies. It waits for the reply to the
// first text before it sends the second, if that text is a whole request.
func conversation(tb testing.TB, addr string, texts ...[]byte) []string {
	tb.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		tb.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	in := bufio.NewReader(conn)
	var replies []string
	for i, text := range texts {
		conn.Write(text) // fails if an earlier reply was the last
		if i == len(texts)-1 || !isWhole(text) {
			break
		}
		replies = append(replies, nextReply(in)...)
	}
	conn.(*net.TCPConn).CloseWrite()
	for more := nextReply(in); len(more) > 0; more = nextReply(in) {
		replies = append(replies, more...)
	}
	return replies
}

// isWhole reports whether text is exactly one request that is answered without further bytes.
func isWhole(text []byte) bool {
	in := bufio.NewReader(bytes.NewReader(text))
	r, err := http.ReadRequest(in)
	if err != nil {
		return false
	}
	_, err = io.Copy(io.Discard, r.Body)
	return err == nil && in.Buffered() == 0 && r.Method != http.MethodHead && r.Header.Get("Expect") == ""
}

// nextReply returns the next reply without its date, or nothing if there is none.
func nextReply(in *bufio.Reader) []string {
	reply, err := http.ReadResponse(in, nil)
	if err != nil {
		return nil
	}
	defer reply.Body.Close()
	reply.Header.Del("Date")
	reply.Header.Del("Gocache-Receiver") // random for each server
	body, err := io.ReadAll(reply.Body)
	if reply.Header.Get("Content-Type") == "application/x-protobuf" {
		body, _, _ = bytes.Cut(body, []byte{3 << 3}) // cut the time at which the value expires
	}
	return []string{fmt.Sprint(reply.Status, reply.Proto, reply.Header, reply.ContentLength, reply.Close, string(body), err)}
}

// askOn returns a func that sends a request on one connection to addr, and checks the status of the
// reply and whether it is a hit on the fast path.
func askOn(t *testing.T, addr string, h *held) func(text string, status int, isFastHit bool) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	in := bufio.NewReader(conn)
	return func(text string, status int, isFastHit bool) {
		t.Helper()
		io.WriteString(conn, text)
		got := readReply(t, in, text)
		if hits := h.takeFastReplies(); got.status != status || (hits > 0) != isFastHit {
			t.Errorf("%.90q: got %d and %d hits on the fast path, want %d and %v", text, got.status, hits, status, isFastHit)
		}
	}
}

func TestAConnectionKeepsTheFastPathAfterUsualRequests(t *testing.T) {
	h := &held{}
	ask := askOn(t, serve(t, transport.ServerConfig{Handler: h}), h)
	for text, status := range map[string]int{
		"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na":                  204,
		"PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nGocache-Ttl: 5\r\n\r\n": 204,
		"DELETE /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n":                                     204,
		"GET /_gocache/g/miss HTTP/1.1\r\nHost: x\r\n\r\n":                                     200,
		"GET /_gocache/g/large HTTP/1.1\r\nHost: x\r\n\r\n":                                    200,
		"GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nX-Other: y\r\n\r\n":                          200,
		"GET /_gocache/g HTTP/1.1\r\nHost: x\r\n\r\n":                                          400,
	} {
		ask(text, status, false)
		ask(fastGet, 200, true)
	}
	ask("HEAD /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n", 200, false)
	ask(fastGet, 200, false) // net/http has the connection
}

func TestTheFastPathChecksTheTokenOfEachRequest(t *testing.T) {
	h := &held{}
	s := transport.NewServer(transport.ServerConfig{Handler: h, Token: "old"})
	l := listen(t)
	s.Start(l)
	t.Cleanup(func() { s.Close() })
	ask := askOn(t, l.Addr().String(), h)
	with := func(token string) string {
		return "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + token + "\r\n\r\n"
	}
	ask(with("old"), 200, true)
	ask(fastGet, 401, false)
	ask(with("new"), 401, false)
	ask(with("old"), 200, true)
	s.SetTokens("new")
	ask(with("old"), 401, false)
	ask(with("new"), 200, true)
}

func TestFastRequestsNeedNoSecretOnThisMachineOnly(t *testing.T) {
	for name, far := range map[string]bool{"near": false, "far": true} {
		h := &held{}
		s := transport.NewServer(transport.ServerConfig{Handler: h, Key: []byte("k")})
		l := listen(t)
		if s.Start(l); far {
			l = listen(t)
			s.Start(fromAfar{l})
		}
		t.Cleanup(func() { s.Close() })
		got := raw(t, l.Addr().String(), "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n")[0]
		if want := map[bool]int{false: 200, true: 401}[far]; got.status != want {
			t.Errorf("%s: got %d, want %d", name, got.status, want)
		}
		if n := h.takeFastReplies(); n != map[bool]int{false: 1}[far] {
			t.Errorf("%s: %d replies by the fast path", name, n)
		}
	}
}

// TestFastRequestsRenewTheConnectionsDeadlines sends fast requests for longer than a connection may
// be idle. After that it sends nothing, or a part of another request.
func TestFastRequestsRenewTheConnectionsDeadlines(t *testing.T) {
	const get = "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n"
	for name, test := range map[string]struct {
		rest  string
		least time.Duration
		most  time.Duration
	}{
		"then nothing":         {"", time.Minute, 3 * time.Minute},
		"then half a request":  {get[:10], 5 * time.Second, 15 * time.Second},
		"then another request": {"POST /_gocache/g HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n", 2 * time.Second, 3 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, transport.ServerConfig{Handler: &held{}}, func(t *testing.T, _ *transport.Client, l *pipes) {
				conn, _ := l.dial(t.Context(), "", "")
				defer conn.Close()
				in := bufio.NewReader(conn)
				for range 10 {
					io.WriteString(conn, get)
					if got := readReply(t, in, get); got.status != 200 {
						t.Fatalf("got %d", got.status)
					}
					time.Sleep(time.Minute) // fake time
				}
				io.WriteString(conn, get)
				readReply(t, in, get)
				began := time.Now()
				io.WriteString(conn, test.rest)
				io.Copy(io.Discard, in)
				if took := time.Since(began); took < test.least || took > test.most {
					t.Errorf("it was given up after %v", took)
				}
			})
		})
	}
}

func TestABodyAfterFastRequestsHasItsTime(t *testing.T) {
	page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(w, r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusRequestTimeout)
		}
	})
	inBubble(t, transport.ServerConfig{Handler: &held{}, Fallback: page}, func(t *testing.T, _ *transport.Client, l *pipes) {
		conn, _ := l.dial(t.Context(), "", "")
		defer conn.Close()
		in := bufio.NewReader(conn)
		for range 2 {
			for range 3 {
				io.WriteString(conn, fastGet)
				readReply(t, in, fastGet)
				time.Sleep(time.Minute) // fake time
			}
			io.WriteString(conn, "POST /page HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na")
			time.Sleep(plainhttp.ReadTimeout / 2)
			io.WriteString(conn, "b")
			if got := readReply(t, in, "POST /page HTTP/1.1\r\nHost: x\r\n\r\n"); got.body != "ab" {
				t.Errorf("got %d %q", got.status, got.body)
			}
		}
		io.WriteString(conn, "POST /page HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na")
		began := time.Now()
		io.Copy(io.Discard, in)
		if took := time.Since(began); took > 2*plainhttp.ReadTimeout {
			t.Errorf("a body that does not come is given up after %v", took)
		}
	})
}

func TestUnreadFastReplyTimesOut(t *testing.T) {
	inBubble(t, transport.ServerConfig{Handler: &held{}}, func(t *testing.T, _ *transport.Client, l *pipes) {
		conn, _ := l.dial(t.Context(), "", "")
		defer conn.Close()
		io.WriteString(conn, fastGet)
		time.Sleep(plainhttp.WriteTimeout + time.Second) // fake time
		if n, _ := io.Copy(io.Discard, conn); n > 0 {
			t.Errorf("%d bytes were still sent", n)
		}
	})
}

func TestCloseEndsAConnectionWithFastReplies(t *testing.T) {
	s := transport.NewServer(transport.ServerConfig{Handler: &held{}})
	l := listen(t)
	s.Start(l)
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	in := bufio.NewReader(conn)
	io.WriteString(conn, fastGet)
	readReply(t, in, fastGet)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := s.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	if _, err := in.ReadByte(); err == nil {
		t.Error("the connection goes on")
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// slowToServe serves values from memory, and waits before that if it is asked for one of them.
type slowToServe struct {
	handler
	asked, release chan struct{}
}

// ServeCached implements transport.CachedHandler.
func (h *slowToServe) ServeCached(r transport.Request) (transport.Response, bool) {
	if r.Key == "slow" {
		close(h.asked)
		<-h.release
	}
	return transport.Response{Value: []byte("630"), Hit: true}, true
}

func TestAShutdownWaitsForRepliesOnTheFastPath(t *testing.T) {
	h := &slowToServe{asked: make(chan struct{}), release: make(chan struct{})}
	s := transport.NewServer(transport.ServerConfig{Handler: h})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.Start(l)
	defer s.Close()
	get := func(key string) *bufio.Reader {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		io.WriteString(conn, "GET /_gocache/g/"+key+" HTTP/1.1\r\nHost: x\r\n\r\n")
		return bufio.NewReader(conn)
	}
	var idle []*bufio.Reader
	for range 20 {
		r := get("k")
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, resp.Body)
		idle = append(idle, r)
	}
	slow := get("slow")
	<-h.asked
	done := make(chan error, 1)
	go func() { done <- s.Shutdown(within(t)) }()
	for _, r := range idle { // they are closed with the slow one, in any order
		if _, err := r.ReadByte(); err != io.EOF {
			t.Errorf("an idle connection ends with %v", err)
		}
	}
	close(h.release)
	if resp, err := http.ReadResponse(slow, nil); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("a request that had come before the shutdown got no reply: %v", err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}
