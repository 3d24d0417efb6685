package main_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

// terminate stops a process by SIGTERM, which must end it with the exit code 0.
func (p *process) terminate() {
	p.t.Helper()
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		p.t.Fatalf("exit code %d, want 0:\n%s", code, p.logs)
	}
}

func snapshotArgs(dir string) []string {
	return []string{"--snapshot-dir", dir, "--group", "kept=8MiB", "--origin", "none"}
}

func TestMemcachedsFlagsSurviveARestart(t *testing.T) {
	t.Parallel()
	args := append(snapshotArgs(t.TempDir()), memcached)
	p := serve(t, args...)
	if err := p.memcachedClient().ask("set k 4000000000 3600 5\r\nvalue\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	p.terminate()
	if err := serve(t, args...).memcachedClient().ask("get k\r\n", "VALUE k 4000000000 5\r\nvalue\r\nEND\r\n"); err != nil {
		t.Error(err)
	}
}

func TestObjectsSurviveARestart(t *testing.T) {
	t.Parallel()
	contents := map[string]string{"small": "small", "large": strings.Repeat("0123456", objects.MaxWholeBytes/7+1)}
	var asked atomic.Int64
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		w.Header().Set("Etag", `"1"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(contents[r.URL.Path[1:]]))
	}))
	t.Cleanup(origin.Close)
	args := []string{"--snapshot-dir", t.TempDir(), "--group", "site=64MiB,chunk=1MiB,ttl=1h", "--origin", origin.URL + "/{key}"}
	for _, cold := range []bool{true, false} {
		p := serve(t, args...)
		for key, content := range contents {
			want(t, p2p("", "get", "site", key, "--server", p.listen, "--timeout", waitTimeout.String()), 0, content)
		}
		if n := asked.Swap(0); n > 0 != cold {
			t.Errorf("%d requests to the origin after a start that is cold: %v\n%s", n, cold, p.logs)
		}
		p.terminate()
	}
}

func TestAFullDiskCostsOneLineAndAColdStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serveUnder(t, "ulimit -f 8", snapshotArgs(dir)...) // a write beyond a few KiB fails
	if got := p.ask(http.MethodPut, value("kept", "k"), strings.Repeat("x", 512<<10)); got.code != http.StatusNoContent {
		t.Fatalf("PUT gives %v", got)
	}
	before := len(p.logs.String())
	p.terminate()
	if logs := p.logs.String()[before:]; strings.Count(logs, "cannot save the snapshot") != 1 || strings.Contains(logs, "saved a snapshot") {
		t.Errorf("want one line that says that the snapshot was not saved:\n%s", logs)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the directory has %v, %v; want nothing", files, err)
	}
	serve(t, snapshotArgs(dir)...).want(value("kept", "k"), reply{http.StatusNotFound, "not found\n"})
}

func TestAStartThatFailsOnAPortInUseLeavesTheSnapshot(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--listen", "--gossip", "--memcached", "--admin", "--client-listen"} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			taken, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer taken.Close()
			args := snapshotArgs(t.TempDir())
			p := serve(t, args...)
			if got := p.ask(http.MethodPut, value("kept", "k"), "v"); got.code != http.StatusNoContent {
				t.Fatalf("PUT gives %v", got)
			}
			p.terminate()
			failed, _ := launch(t, append(args, flag, taken.Addr().String())...)
			if code := failed.exitCode(); code != 1 || !strings.Contains(failed.logs.String(), "is in use") {
				t.Fatalf("exit code %d, want 1 for a port in use:\n%s", code, failed.logs)
			}
			serve(t, args...).want(value("kept", "k"), reply{http.StatusOK, "v"})
		})
	}
}
