//go:build unix

package transport_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// crowd opens n connections and sends the same text on each.
func crowd(tb testing.TB, addr string, n int, text string) {
	tb.Helper()
	for range n {
		conn, err := net.DialTimeout("tcp", addr, patience)
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() { conn.Close() })
		io.WriteString(conn, text) // fails if the server has closed the connection already
	}
}

// served checks that the server still serves values: on existing and new connections, in frames and
// in plain HTTP. It allows a lot of time.
func served(tb testing.TB, addr, what string, before *transport.Client) {
	tb.Helper()
	for _, c := range []*transport.Client{
		before, connect(tb, transport.ClientConfig{Addr: addr}), connect(tb, transport.ClientConfig{Addr: addr, Plain: true}),
	} {
		ctx := within(tb)
		for {
			resp, err := c.Do(ctx, transport.Request{Group: "g", Peer: true})
			if err == nil && string(resp.Value) == "630" {
				break
			}
			if ctx.Err() != nil {
				tb.Fatalf("%s: nobody is served within %v: %v %s, %v", what, patience, resp.Code, resp.Text, err)
			}
			time.Sleep(time.Millisecond) // the server needs time to close connections
		}
	}
}

// crowds are what strangers may send on many connections at once.
var crowds = map[string]string{
	"idle":           "",
	"slow headers":   "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\nX-Slow: ",
	"slow bodies":    "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\nx",
	"chunks":         "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
	"kept":           "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n",
	"upgraded":       shake.Request(wire.Prefix, ""),
	"upgraded, slow": shake.Request(wire.Prefix, "") + "\x00\x00\x00\x10\x01",
}

func TestUnauthenticatedCrowdBlocksNoClient(t *testing.T) {
	for what, text := range crowds {
		addr := serve(t, transport.ServerConfig{Handler: answer(tom)})
		before := connect(t, transport.ClientConfig{Addr: addr})
		must(t, before, transport.Request{Group: "g"})
		crowd(t, addr, 500, text)
		served(t, addr, what, before)
	}
}

func TestConnectionsBeyondLimit(t *testing.T) {
	for _, what := range testenv.First(1, []string{"idle", "slow headers", "kept"}) {
		addr := serve(t, transport.ServerConfig{Handler: answer(tom), MaxConns: 100})
		before := connect(t, transport.ClientConfig{Addr: addr})
		must(t, before, transport.Request{Group: "g"})
		was := descriptors(t)
		crowd(t, addr, 2000, crowds[what])
		served(t, addr, what, before)
		eventually(t, "the connections that nobody uses are closed", func() bool { return descriptors(t)-was < 2000+150 })
	}
}

// TestFewDescriptors opens many connections to a process that may open only 64 files.
func TestFewDescriptors(t *testing.T) {
	for _, what := range []string{"idle", "slow headers", "kept", "upgraded"} {
		addr, stop := limited(t, 64)
		before := connect(t, transport.ClientConfig{Addr: addr})
		must(t, before, transport.Request{Group: "g"})
		crowd(t, addr, 200, crowds[what])
		served(t, addr, what, before)
		stop()
	}
}

// TestFewDescriptorsAndManyLargeConnections has sessions ask for more connections than the process
// may open files.
func TestFewDescriptorsAndManyLargeConnections(t *testing.T) {
	addr, stop := limited(t, 64)
	defer stop()
	before := connect(t, transport.ClientConfig{Addr: addr})
	must(t, before, transport.Request{Group: "g"})
	open := 0
	for range 12 {
		session := upgradeFor(t, addr, "")
		for range 8 {
			if session != "" && upgradeFor(t, addr, session) != "" {
				open++
			}
		}
	}
	if open == 0 || open > 32 {
		t.Errorf("%d further connections are open in a process that may open 64 files", open)
	}
	served(t, addr, "further connections", before)
}

// upgradeFor upgrades a connection for a session, or for a new one if session is empty. It returns
// the session's name, which is empty if the server refuses.
func upgradeFor(t *testing.T, addr, session string) string {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	greeting := shake
	greeting.Session = session
	io.WriteString(conn, greeting.Request(wire.Prefix, ""))
	reply, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || reply.StatusCode != http.StatusSwitchingProtocols {
		conn.Close()
		return ""
	}
	return reply.Header.Get("Gocache-Session")
}

// TestTenThousandConnections keeps 10,000 connections open, or as many as this process may.
func TestTenThousandConnections(t *testing.T) {
	testenv.Long(t)
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	n := min(10_000, int(files.Cur)-500)
	addr, stop := limited(t, int(files.Cur))
	defer stop()
	before := connect(t, transport.ClientConfig{Addr: addr})
	must(t, before, transport.Request{Group: "g"})
	crowd(t, addr, n, crowds["kept"])
	served(t, addr, fmt.Sprintf("%d connections", n), before)
}

// limited runs TestServe in another process, which may open only that many files. It returns the
// address of its server.
func limited(t *testing.T, files int) (addr string, stop func()) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, "-test.run", "^TestServe$")
	cmd.Env = append(os.Environ(), fmt.Sprint("TRANSPORT_SERVE_FILES=", files))
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if errIn != nil || errOut != nil {
		t.Fatal(errIn, errOut)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(line), sync.OnceFunc(func() {
		in.Close()
		cmd.Wait()
	})
}

// TestServe is what limited runs in the other process. It serves until its standard input ends.
func TestServe(t *testing.T) {
	limit := os.Getenv("TRANSPORT_SERVE_FILES")
	if limit == "" {
		return // not started by limited
	}
	var files syscall.Rlimit
	if _, err := fmt.Sscan(limit, &files.Cur); err != nil {
		t.Fatal(err)
	}
	files.Max = files.Cur
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	fmt.Println(serve(t, transport.ServerConfig{Handler: answer(tom), Fallback: http.NotFoundHandler()}))
	io.Copy(io.Discard, os.Stdin)
}
