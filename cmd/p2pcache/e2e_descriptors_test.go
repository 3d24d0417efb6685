//go:build linux

package main_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

// openConnections opens n connections to an address and sends the same text on each. They stay open
// until the test ends.
func openConnections(t *testing.T, addr string, n int, text string) {
	t.Helper()
	for range n {
		conn, err := net.DialTimeout("tcp", addr, waitTimeout)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		io.WriteString(conn, text) // fails if the connection was closed in favour of others
	}
}

// upgrade is a request to switch to frames on a connection.
const upgrade = "GET /_gocache/ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: gocache\r\n" +
	"Gocache-Frames: 1\r\nGocache-Nonce: one\r\n\r\n"

func TestServeWorksWithLowDescriptorLimit(t *testing.T) {
	t.Parallel()
	for _, files := range []int{64, 256} {
		t.Run(fmt.Sprint(files), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			for i := range 20 {
				if err := os.WriteFile(fmt.Sprintf("%s/file%d", dir, i), []byte("text"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			config := fmt.Sprintf("groups:\n  pages: {size: 4MiB, origin: 'http://%s/{key}'}\n  files: {size: 4MiB, origin: 'file:%s'}\n", echoOrigin(t), dir)
			args := []string{slowSuspicion, "--config", file(t, "config.yaml", config)}
			p := serveUnder(t, fmt.Sprintf("ulimit -n %d", files), append(args, "--name", "few", "--admin", "127.0.0.1:0", "--client-listen", "127.0.0.1:0")...)
			admin, clients := p.address("serving the admin dashboard"), p.address("listening for clients")
			for addr, texts := range map[string][]string{
				p.listen: {"", "GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n", "PUT /_gocache/pages/k HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nx", upgrade},
				clients:  {"", "GET /readyz HTTP/1.1\r\n", upgrade},
				admin:    {"", "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"},
				p.gossip: {""},
			} {
				for _, text := range texts {
					openConnections(t, addr, files, text)
				}
			}
			other := serve(t, append(args, "--name", "other", "--join", p.gossip)...)
			for _, n := range []*process{p, other} { // the metrics are on the operators' address
				n.awaitLogged(`members=["few","other"]`)
			}
			for i := range 20 {
				for _, n := range []*process{p, other} {
					key := fmt.Sprint(n.name, i)
					n.wantEventually(value("pages", key), "of /"+key)
					n.wantEventually(value("files", fmt.Sprint("file", i)), "text")
				}
			}
			open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.cmd.Process.Pid))
			if err != nil || len(open) >= files {
				t.Errorf("%d of %d files are open: %v", len(open), files, err)
			}
			if strings.Contains(p.logs.soFar(), "too many open files") {
				t.Error("the process wanted more files than it may open")
			}
		})
	}
}

// wantEventually requires an answer to a GET. It may take several connections, because a node
// closes some if there are too many.
func (p *process) wantEventually(path, body string) {
	p.t.Helper()
	var got reply
	var err error
	for began := time.Now(); time.Since(began) < waitTimeout; {
		if got, err = p.do(http.MethodGet, path, ""); err == nil && got.code == http.StatusOK {
			break
		}
	}
	if got.body != body {
		p.t.Errorf("%s of %s: %d %.100q, %v; want %q", path, p.name, got.code, got.body, err, body)
	}
}
