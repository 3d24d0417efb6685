package main_test

import (
	"fmt"
	"io"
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

func TestFullDiskExitsWith1AndStartsCold(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serveUnder(t, "ulimit -f 8", snapshotArgs(dir)...) // a write beyond a few KiB fails
	if got := p.ask(http.MethodPut, value("kept", "k"), strings.Repeat("x", 512<<10)); got.code != http.StatusNoContent {
		t.Fatalf("PUT gives %v", got)
	}
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 1 || !strings.Contains(p.wholeLog(), "entries without an origin were lost") {
		t.Errorf("exit code %d, want 1 and the loss:\n%s", code, p.logs)
	}
	if logs := p.wholeLog(); strings.Count(logs, "cannot save entries") != 1 || strings.Contains(logs, "saved a snapshot") {
		t.Errorf("want one line that says that the entries were not saved:\n%s", logs)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the directory has %v, %v; want only the file with the log, which other members need", files, err)
	}
	serve(t, snapshotArgs(dir)...).want(value("kept", "k"), reply{http.StatusNotFound, "not found\n"})
}

func TestSnapshotSurvivesMissingOriginAtStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	args := snapshotArgs(dir)
	p := serve(t, args...)
	if got := p.ask(http.MethodPut, value("kept", "k"), "v"); got.code != http.StatusNoContent {
		t.Fatalf("PUT gives %v", got)
	}
	p.terminate()
	failed, _ := launch(t, "--snapshot-dir", dir, "--group", "kept=8MiB", "--origin", "file://"+t.TempDir()+"/gone")
	if code := failed.exitCode(); code == 0 || !strings.Contains(failed.wholeLog(), "gone") {
		t.Fatalf("exit code %d, want an error about the origin's directory:\n%s", code, failed.logs)
	}
	serve(t, args...).want(value("kept", "k"), reply{http.StatusOK, "v"})
}

func TestSnapshotSurvivesPortInUseAtStart(t *testing.T) {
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
			if code := failed.exitCode(); code != 1 || !strings.Contains(failed.wholeLog(), "is in use") {
				t.Fatalf("exit code %d, want 1 for a port in use:\n%s", code, failed.logs)
			}
			serve(t, args...).want(value("kept", "k"), reply{http.StatusOK, "v"})
		})
	}
}

// textOrigin returns the host:port of an origin that has a text for every key.
func textOrigin(t *testing.T, text *atomic.Value) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text.Load()) }))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestOnlyValuesOfTheSameOriginAreServedOrRestored(t *testing.T) {
	t.Parallel()
	var text atomic.Value
	host, dir, path := textOrigin(t, &text), t.TempDir(), file(t, "conf.yaml", "")
	configure := func(origin string) {
		t.Helper()
		if err := os.WriteFile(path, []byte("groups: {kept: {size: 1MiB, origin: '"+origin+"'}}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var p *process
	restart := func(origin, now string) {
		t.Helper()
		if p != nil {
			p.terminate()
		}
		text.Store(now)
		configure(origin)
		p = serve(t, "--config", path, "--snapshot-dir", dir)
	}
	restart("http://u:old@"+host+"/a/{key}?token=old", "first")
	p.want(value("kept", "loaded"), reply{http.StatusOK, "first"})
	p.ask(http.MethodPut, value("kept", "set"), "v")

	restart("http://u:new@"+host+"/a/{key}?token=new", "second")
	p.want(value("kept", "loaded"), reply{http.StatusOK, "first"})

	restart("http://"+host+"/b/{key}", "third")
	p.want(value("kept", "loaded"), reply{http.StatusOK, "third"})

	configure("http://" + host + "/c/{key}")
	p.reload("origin of group kept")
	text.Store("fourth")
	p.want(value("kept", "later"), reply{http.StatusOK, "fourth"})
	p.want(value("kept", "loaded"), reply{http.StatusOK, "fourth"})
	p.ask(http.MethodPut, value("kept", "set"), "v")
	restart("http://u:old@"+host+"/c/{key}", "fifth")
	p.want(value("kept", "later"), reply{http.StatusOK, "fourth"})

	configure("http://u:new@" + host + "/c/{key}")
	p.reload("origin of group kept")
	p.want(value("kept", "later"), reply{http.StatusOK, "fourth"})

	restart("none", "")
	p.want(value("kept", "later"), reply{http.StatusNotFound, "not found\n"})
	p.want(value("kept", "set"), reply{http.StatusOK, "v"})
}

func TestASecondNodeWithTheSameSnapshotDirEndsWith1(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, snapshotArgs(dir)...)
	second, _ := launch(t, snapshotArgs(dir)...)
	want := "p2pcache: snapshot directory " + dir + " is in use by another member; give each member its own --snapshot-dir\n"
	if code := second.exitCode(); code != 1 || !strings.HasSuffix(second.wholeLog(), want) {
		t.Errorf("exit code %d, want 1 and %q", code, want)
	}
}

func TestAStartingNodeIsHealthyAndASignalKeepsItsSnapshot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	args := append(snapshotArgs(dir), "--name", "a", "--group", "last=1MiB")
	p := serve(t, args...)
	groups := []string{"kept", "last"}
	for _, group := range groups {
		p.ask(http.MethodPut, value(group, "k"), "v")
	}
	p.terminate()

	// With so many groups before "last", the probes and the signal usually come before it is made.
	var many strings.Builder
	for i := range 500 {
		fmt.Fprintf(&many, "g%d=64KiB;", i)
	}
	ports := freePorts(t, 3)
	p, out := launch(t, append(snapshotArgs(dir), "--name", "a", "--group", many.String()+"last=1MiB",
		"--listen", ports[0], "--admin", ports[1], "--gossip", ports[2])...)
	go io.Copy(io.Discard, out) // ends with the process
	for _, p.listen = range ports[:2] {
		eventually(t, waitTimeout, "the port is open", func() bool { _, err := p.do(http.MethodGet, "/readyz", ""); return err == nil })
		p.want("/healthz", reply{http.StatusOK, "ok\n"})
	}
	p.terminate()

	p = serve(t, args...)
	for _, group := range groups {
		p.want(value(group, "k"), reply{http.StatusOK, "v"})
	}
}

func TestRestoreProceedsWithoutLostMember(t *testing.T) {
	t.Parallel()
	dirs, names := []string{t.TempDir(), t.TempDir()}, []string{"stays", "gone"}
	start := func(i int, more ...string) *process {
		return serve(t, append(snapshotArgs(dirs[i]), append(more, "--name", names[i], "--group", "both=1MiB,replicas=2")...)...)
	}
	stays := start(0)
	gone := start(1, "--join", stays.gossip)
	awaitAgreement(t, waitTimeout, stays, gone)
	stays.ask(http.MethodPut, value("both", "k"), "v")
	gone.signal(syscall.SIGSTOP) // so that the other one can neither hand the value over nor exclude it
	stays.terminate()
	gone.signal(os.Kill)
	gone.exitCode()

	stays = start(0)
	forget := func(args ...string) result {
		return tool(t, append([]string{"members", "forget", "--server", stays.listen}, args...)...)
	}
	wantError(t, forget("gone"), 1, "no member lists")
	wantError(t, forget("--restore", "other"), 1, `no restore from disk is waiting for member "other"`)
	r := forget("--restore", "gone", "--json")
	if want := `{"name":"gone","by":0,"restoring":["stays"]}` + "\n"; r.code != 0 || r.out != want || !strings.Contains(r.err, "values may reappear") {
		t.Errorf("got %+v, want %s and a warning", r, want)
	}
	eventually(t, waitTimeout, "the value is back", func() bool { return stays.ask(http.MethodGet, value("both", "k"), "").body == "v" })
}

func TestRefusedHandoffOfEntriesWithoutOriginEndsWith1(t *testing.T) {
	t.Parallel()
	old := serve(t, "--group", "kept=8MiB")
	for i := range 40 { // so that it still owns some once the other one has joined
		if got := old.ask(http.MethodPut, value("kept", fmt.Sprint("k", i)), strings.Repeat("x", 2000)); got.code != http.StatusNoContent {
			t.Fatalf("PUT gives %v", got)
		}
	}
	strict := serve(t, "--group", "kept=8MiB,max-value=1KiB", "--join", old.gossip)
	eventually(t, waitTimeout, "both are on the ring", func() bool {
		return strings.Count(p2p("", "members", "--server", old.listen).out, "serving") == 2
	})
	old.signal(syscall.SIGTERM)
	if code := old.exitCode(); code != 1 || !strings.Contains(old.wholeLog(), "entries without an origin were lost") {
		t.Errorf("exit code %d, want 1 and the loss:\n%s", code, old.logs)
	}
	strict.ask(http.MethodPut, value("kept", "short"), "v")
	strict.terminate() // the last member cannot keep its entries
}

func TestMovedLinkOfAnOriginEndsTheHits(t *testing.T) {
	t.Parallel()
	r := newReleases(t, "k")
	p := serve(t, "--group", "site=16MiB", "--origin", "file:"+r.current)
	p.want(value("site", "k"), reply{http.StatusOK, "v1"})
	r.deploy("v2")
	eventually(t, waitTimeout, "the new release is served", func() bool { return p.ask(http.MethodGet, value("site", "k"), "").body == "v2" })
}
