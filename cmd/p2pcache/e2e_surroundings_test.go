package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestServeWarnsIfGroupsExceedMemory(t *testing.T) {
	t.Parallel()
	for limit, warned := range map[string]bool{"100MiB": true, "300MiB": false} {
		p := serveUnder(t, "export GOMEMLIMIT="+limit, "--group", "a=128MiB", "--group", "b=64MiB")
		p.terminate()
		if got := strings.Contains(p.wholeLog(), "more memory than GOMEMLIMIT allows"); got != warned {
			t.Errorf("%s: warned %v, want %v:\n%s", limit, got, warned, p.logs)
		}
	}
}

// A process that waits for its settings has only just begun.
func TestHUPDuringStartupIsHarmless(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no such signal here")
	}
	t.Parallel()
	path := filepath.Join(t.TempDir(), "conf.yaml")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	p, out := launch(t, "--config", path)
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0) // waits until the process opens it too
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("log-level: debug\ngroups: {a: 1MiB}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.signal(syscall.SIGHUP)
	if _, err := fmt.Fprintln(pipe, "groups: {a: 1MiB}"); err != nil {
		t.Fatal(err)
	}
	pipe.Close()
	p.awaitReady(out)
	p.awaitLogged(`reloaded=["log-level"]`)
}

const haproxyConfig = `
defaults
  mode http
  timeout connect 5s
  timeout client 5s
  timeout server 5s
frontend clients
  bind %s
  stats uri /haproxy
  default_backend nodes
backend nodes
  option httpchk %s
  default-server inter 100ms rise 1 fall 1
  server n1 %s check
`

// HAProxy asks with OPTIONS unless it is told another method, and by HTTP/1.0 without a Host.
func TestHAProxySendsClientsToANodeThatIsReady(t *testing.T) {
	testenv.Check(t)
	path := testenv.Program(t, "haproxy", "haproxy")
	t.Parallel()
	p := serve(t)
	for _, check := range []string{"/readyz", "GET /readyz"} {
		addr := freePorts(t, 1)[0]
		cmd := exec.Command(path, "-db", "-f", file(t, "haproxy.cfg", fmt.Sprintf(haproxyConfig, addr, check, p.listen)))
		var logs output
		cmd.Stdout, cmd.Stderr = &logs, &logs
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		})
		proxy := &process{t: t, listen: addr, logs: &logs}
		eventually(t, waitTimeout, "HAProxy has checked the node", func() bool {
			r, err := proxy.do(http.MethodGet, "/haproxy;csv", "")
			if strings.Contains(r.body, "L7STS") {
				t.Fatalf("%s: the node is refused:\n%s", check, r.body)
			}
			return err == nil && strings.Contains(r.body, "L7OK")
		})
		proxy.want(value("scores", "Tom"), reply{http.StatusOK, "630"})
	}
}
