package main_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// lastReleaseWithoutEncryption is release 5.
const lastReleaseWithoutEncryption = "b7f46a9"

func TestAMemberThatRequiresEncryptionSendsAnEarlierReleaseNothing(t *testing.T) {
	releases := needReleases(t)
	current, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, commit := range []string{firstRelease, lastReleaseWithoutEncryption} {
		for _, joiner := range []string{"old", "new"} {
			t.Run(commit+", "+joiner+" joins", func(t *testing.T) {
				t.Parallel()
				wire := new(recording)
				args := []string{"--group", "notes=1MiB,replicas=2", "--secret-file", file(t, "secret", "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n")}
				startOld := func(more ...string) *process { return wire.serve(t, releases[commit], append(more, args...)) }
				startNew := func(more ...string) *process {
					return wire.serve(t, current, append(append(more, "--encryption", "required"), args...))
				}
				var old, strict *process
				if joiner == "old" {
					strict = startNew()
					askAll(t, strict, http.MethodPut, "public", "private value") // for a handoff
					old = startOld("--join", strict.gossip)
				} else {
					old = startOld()
					strict = startNew("--join", old.gossip)
				}
				askAll(t, strict, http.MethodPut, "private", "private value")
				askAll(t, strict, http.MethodGet, "private", "")
				askAll(t, old, http.MethodGet, "public", "")
				eventually(t, waitTimeout, "the log has the cause", func() bool {
					return strict.logsOf(old, "refusing to send unencrypted traffic", "upgrade it")
				})
				if seen := wire.String(); strings.Contains(seen, "private") || !strings.Contains(seen, "tls=required") {
					t.Errorf("want offers and no private data on the wire:\n%q", seen)
				}
			})
		}
	}
}

// askAll sends requests for keys of both members. They may fail.
func askAll(t *testing.T, p *process, method, prefix, body string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	for i := range 16 {
		request, err := http.NewRequestWithContext(ctx, method, "http://"+p.listen+value("notes", fmt.Sprint(prefix, i)), strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		asking.Go(func() {
			if reply, err := http.DefaultClient.Do(request); err == nil {
				reply.Body.Close()
			}
		})
	}
}

// recording has the traffic between members.
type recording struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (r *recording) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(b)
}

func (r *recording) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// serve starts a process that advertises the address of a recording proxy.
func (r *recording) serve(t *testing.T, path string, args []string) *process {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxy.Close() })
	listen := freePorts(t, 1)[0] // a joiner is ready only after it was reached through the proxy
	go func() {
		for {
			conn, err := proxy.Accept()
			if err != nil {
				return
			}
			go r.forward(conn, listen)
		}
	}()
	p, out := launchBinary(t, path, append(args, "--listen", listen, "--advertise", proxy.Addr().String())...)
	p.awaitReady(out)
	p.listen = listen
	return p
}

// forward copies both directions of a connection, until one of its processes ends it.
func (r *recording) forward(from net.Conn, target string) {
	defer from.Close()
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		defer to.Close()
		_, _ = io.Copy(to, io.TeeReader(from, r))
	}()
	_, _ = io.Copy(from, io.TeeReader(to, r))
}
