package main_test

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
)

func TestEncryptionHidesCommandsAndPagesFromAProxy(t *testing.T) {
	t.Parallel()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for setting, wantVisible := range map[string]bool{"auto": false, "required": false, "off": true} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			wire := new(recording)
			shared := []string{"--secret-file", file(t, "secret", sharedSecret), "--encryption", setting}
			args := append([]string{slowSuspicion, "--group", "private=1MiB,replicas=2"}, shared...)
			first := wire.serve(t, path, args)
			awaitAgreement(t, waitTimeout, first, wire.serve(t, path, append(args, "--join", first.gossip)))
			for _, command := range []string{
				"members --wait", "put private privateKey privateValue", "get private privateKey",
				"exists private privateKey", "keys private", "hot", "groups", "stats",
			} {
				// A member's name is the address of its proxy.
				r := tool(t, append(append(strings.Fields(command), "--server", first.name), shared...)...)
				if r.code != 0 {
					t.Errorf("%s: exit %d, %s", command, r.code, r.err)
				}
			}
			for _, text := range []string{"privateKey", "privateValue", "private", "/debug/"} {
				if visible := strings.Contains(wire.String(), text); visible != wantVisible {
					t.Errorf("%q is visible: %v", text, visible)
				}
			}
		})
	}
}

// recording has the traffic to and from some members.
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
