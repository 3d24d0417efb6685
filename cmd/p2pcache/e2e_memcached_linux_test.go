package main_test

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const clientToken = "0123456789abcdef0123"

// fromAnotherHost is a script for a new network namespace. It links that to the namespace of the
// process $0, which gets the address $1.1, and runs the other arguments.
const fromAnotherHost = `set -e
ip link add name client type veth peer name "to$1" netns "$0"
ip address add "$1.2/24" dev client
ip link set client up
nsenter --target "$0" --net sh -ec "ip address add $1.1/24 dev to$1; ip link set to$1 up"
shift
exec "$@"`

func TestMemcachedTextLoginFromOtherNetworkNamespace(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	isolate := []string{"--net", "--map-root-user"}
	if exec.Command("unshare", append(isolate, "sh", "-c", "nsenter --version && ip link add type veth")...).Run() != nil {
		testenv.Missing(t, "unshare, nsenter and ip, and user namespaces")
	}
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"pymemcache", "gomemcache"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program, tokenFile := memcachedPrograms[name], file(t, "token", clientToken)
			program.library.need(t)
			p, ready := run(t, exec.Command("unshare", slices.Concat(isolate, []string{"sh", "-c", `ip link set lo up && exec "$0" "$@"`, path},
				serveArgs([]string{"--memcached", "0.0.0.0:11211", "--group", "pages=64MiB", "--client-token-file", tokenFile}))...))
			p.awaitReady(ready)
			pid, hosts := strconv.Itoa(p.cmd.Process.Pid), 0
			enter := []string{"nsenter", "--target", pid, "--user", "--net", "--preserve-credentials"}
			remotely := func(env ...string) (string, error) {
				hosts++
				subnet := fmt.Sprint("10.0.", hosts)
				return runClient(t, env, slices.Concat(enter, []string{"unshare", "--net", "sh", "-c", fromAnotherHost, pid, subnet},
					program.command, []string{subnet + ".1:11211"})...)
			}
			locally := func(args ...string) {
				if out, err := runClient(t, nil, slices.Concat(enter, []string{path}, args, []string{"--server", p.listen, "--token-file", tokenFile})...); err != nil {
					t.Errorf("%s: %v\n%s", args, err, out)
				}
			}

			// A program that is let in flushes the group, which would remove this key.
			locally("put", "pages", "kept", "text")
			for password, refusal := range map[string]string{"": "unauthenticated", "wrong": "authentication failure"} {
				if out, err := remotely("MEMCACHE_PASSWORD=" + password); err == nil || !strings.Contains(out, refusal) {
					t.Errorf("with the password %q: %v, want a failure with %q\n%s", password, err, refusal, out)
				}
			}
			locally("get", "pages", "kept")

			if out, err := remotely("MEMCACHE_PASSWORD=" + clientToken); err != nil {
				t.Errorf("with the token: %v\n%s", err, out)
			}
			if log := terminateAll(p); strings.Contains(log, clientToken) {
				t.Errorf("the log tells the token:\n%s", log)
			}
		})
	}
}

func TestMemcachedsClientsMayUseAUnixSocket(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "cache.sock")
	args := []string{"--memcached", socket, "--group", "pages=1MiB"}
	wantSocket := func(mode fs.FileMode, reply string) {
		t.Helper()
		if file, err := os.Stat(socket); err != nil || file.Mode().Perm() != mode {
			t.Errorf("%v, %v, want the mode %v", file, err, mode)
		}
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(waitTimeout))
		if err := (memcachedClient{conn, bufio.NewReader(conn)}).ask("set a 0 0 1\r\nx\r\n", reply); err != nil {
			t.Error(err)
		}
	}

	p := serve(t, args...)
	wantError(t, tool(t, serveArgs(args)...), 1, "in use by another process")
	wantSocket(0o700, "STORED\r\n")
	p.signal(syscall.SIGKILL)
	<-p.exited

	p = serve(t, append(args, "--memcached-socket-mode", "770", "--client-token-file", file(t, "token", clientToken))...)
	wantSocket(0o770, "CLIENT_ERROR unauthenticated")
	p.terminate()
	if _, err := os.Stat(socket); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after the exit: %v, want no file", err)
	}
}
