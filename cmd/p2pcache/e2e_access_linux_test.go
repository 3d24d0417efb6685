package main_test

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// firstLine sends text from a loopback address, and returns the first line of the reply. It is
// empty if the node closes the connection. Only Linux has all loopback addresses without a setting.
func firstLine(t *testing.T, from, addr, text string) string {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conn, err := dialer.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	io.WriteString(conn, text)
	line, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line)
}

func TestTheSidecarOfAMeshIsNotLocal(t *testing.T) {
	t.Parallel()
	const local, sidecar = "127.0.0.1", "127.0.0.6"
	for flag, trustsLocal := range map[string]bool{"--secret-file": true, "--client-token-file": false} {
		p := serve(t, flag, file(t, "text", "one text for either flag\n"), memcached, "--admin", "127.0.0.1:0")
		for from, admitted := range map[string]bool{local: trustsLocal, sidecar: false} {
			want, wantOfMemcached := "HTTP/1.1 401 Unauthorized", "CLIENT_ERROR"
			if admitted {
				want, wantOfMemcached = "HTTP/1.1 200 OK", "MN"
			}
			for addr, paths := range map[string][]string{
				p.listen:                                 protectedPaths,
				p.address("serving the admin dashboard"): {value("scores", "Tom"), "/", "/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/heap"},
			} {
				for _, path := range paths {
					if got := firstLine(t, from, addr, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n"); got != want {
						t.Errorf("%s, %s from %s: got %q", flag, path, from, got)
					}
				}
			}
			if got := firstLine(t, from, p.memcachedAddr(), "mn\r\n"); !strings.HasPrefix(got, wantOfMemcached) {
				t.Errorf("%s, memcached's client from %s: got %q", flag, from, got)
			}
		}
	}
	p := serve(t, memcached, "--memcached-insecure")
	if got := firstLine(t, sidecar, p.memcachedAddr(), "mn\r\n"); got != "MN" {
		t.Errorf("with --memcached-insecure: got %q", got)
	}
}
