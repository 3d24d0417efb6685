//go:build linux

package main_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// open sends a request for a key of the group "files". fields are pairs of a name and a value.
func (p *process) open(method, key string, fields ...string) *http.Response {
	p.t.Helper()
	req, err := http.NewRequest(method, "http://"+p.listen+value("files", key), nil)
	if err != nil {
		p.t.Fatal(err)
	}
	for i := 0; i < len(fields); i += 2 {
		req.Header.Set(fields[i], fields[i+1])
	}
	got, err := httpClient.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { got.Body.Close() })
	return got
}

// bytesRead returns how much the process has read from files and sockets.
func (p *process) bytesRead() (n int) {
	p.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.cmd.Process.Pid))
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return n
}

func TestColdLargeValuesAreAllServedInBoundedMemory(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const length, clients, limit = 15 * mebibyte, 24, 200 * mebibyte
	// GOMEMLIMIT is soft: a load goes on allocating while the garbage is collected. It allocates
	// the pieces of its value, the value, and the store's copy. On a busy machine the next load may
	// do so too. If the loads did not take turns, they would hold clients * length.
	const mostTaken = limit + 2*3*length
	data, dir := make([]byte, length), t.TempDir()
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path.Base(r.URL.Path) == "short" {
			return
		}
		if strings.HasPrefix(r.URL.Path, "/sized/") {
			w.Header().Set("Content-Length", strconv.Itoa(length))
		}
		w.Write(data[1:])
		<-time.After(200 * time.Millisecond) // the loads overlap, as over a real network
		w.Write(data[:1])
	}))
	defer slow.Close()
	for i := range clients {
		name := filepath.Join(dir, strconv.Itoa(i))
		if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, length)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "short"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, origin := range []string{slow.URL + "/chunked/{key}", slow.URL + "/sized/{key}", "file:" + dir} {
		p := serveMeasured(t, fmt.Sprint("export GOMEMLIMIT=", limit), "--origin", origin, "--group", "files=128MiB,load-timeout=2m")
		// Now the node expects short values, so it admits all requests, and only the loads wait.
		p.open(http.MethodGet, "short")
		var all sync.WaitGroup
		for i := range clients {
			all.Go(func() {
				began, got := time.Now(), p.open(http.MethodGet, strconv.Itoa(i))
				// A request that comes after the first long value waits for memory itself. On a
				// starved machine, another client may hold that for longer than it waits.
				for got.StatusCode == http.StatusServiceUnavailable && time.Since(began) > 5*time.Second && time.Since(began) < waitTimeout {
					got = p.open(http.MethodGet, strconv.Itoa(i))
				}
				if n, err := io.Copy(io.Discard, got.Body); err != nil || n != length {
					t.Errorf("%s: %s with %d bytes: %v", origin, got.Status, n, err)
				}
			})
		}
		all.Wait()
		took := p.peakMemory()
		t.Logf("%s: the process took %d MiB with GOMEMLIMIT=%dMiB", origin, took>>20, limit>>20)
		if took > mostTaken {
			t.Errorf("%s: want %d MiB at most", origin, mostTaken>>20)
		}
	}
}

// The downloads are of values that the cache already stores.
func TestSlowDownloadsDoNotDisplaceEachOther(t *testing.T) {
	t.Parallel()
	p := serveMeasured(t, "export GOMEMLIMIT=341MiB", "--origin", "http://"+sizedOrigin(t)+"/{key}", "--group", "files=256MiB")
	var downloads []*http.Response
	for i := range 4 {
		downloads = append(downloads, p.open(http.MethodGet, fmt.Sprintf("film%d.30", i)))
	}
	for _, got := range downloads {
		if n, err := io.Copy(io.Discard, got.Body); n != 30*mebibyte || err != nil {
			t.Errorf("%s with %d bytes: %v", got.Status, n, err)
		}
	}
}

func TestARangeMovesOnlyItsBytesBetweenMembers(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("0123456789"), mebibyte)
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(data) }))
	defer origin.Close()
	with := func(group string, more ...string) []string {
		return append(more, "--origin", origin.URL+"/{key}", "--group", group)
	}
	addrs := freePorts(t, 2)
	peers := "http://" + addrs[0] + ",http://" + addrs[1]
	byHand := []*process{
		serve(t, with("files=64MiB", "--listen", addrs[0], "--peers", peers)...),
		serve(t, with("files=64MiB", "--listen", addrs[1], "--peers", peers)...),
	}
	awaitAgreement(t, waitTimeout, byHand...)
	for name, nodes := range map[string][]*process{"peers": byHand, "no copies": cluster(t, 2, with("files=64MiB,hot-ttl=0")...)} {
		before, tags := nodes[0].bytesRead()+nodes[1].bytesRead(), map[string]bool{}
		for _, p := range nodes {
			for spec, want := range map[string]string{"13-15": "345", "-2": "89", strconv.Itoa(len(data)-1) + "-": "9"} {
				got := p.open(http.MethodGet, "film", "Range", "bytes="+spec)
				if body, err := io.ReadAll(got.Body); got.StatusCode != http.StatusPartialContent || string(body) != want {
					t.Errorf("%s, %s: %s %.20q: %v", name, spec, got.Status, body, err)
				}
				tags[got.Header.Get("Etag")] = true
			}
			if got := p.open(http.MethodHead, "film"); got.ContentLength != int64(len(data)) {
				t.Errorf("%s: HEAD: %s with the length %d", name, got.Status, got.ContentLength)
			}
		}
		if read := nodes[0].bytesRead() + nodes[1].bytesRead() - before; read > len(data)+mebibyte || len(tags) != 1 {
			t.Errorf("%s: the members read %d bytes, want one load of %d; the ETags are %v", name, read, len(data), tags)
		}
	}
}

func TestClientsGetAStableETagAndTheOriginsNoStore(t *testing.T) {
	t.Parallel()
	var content atomic.Value
	var confirmed atomic.Int32
	content.Store("one")
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text := content.Load().(string)
		w.Header().Set("Etag", strconv.Quote(text))
		w.Header().Set("Cache-Control", r.URL.Path[1:])
		if r.Header.Get("If-None-Match") == strconv.Quote(text) {
			confirmed.Add(1)
			w.WriteHeader(http.StatusNotModified)
			return
		}
		io.WriteString(w, strings.Repeat(text, 10_000))
	}))
	defer origin.Close()
	nodes := cluster(t, 2, "--origin", origin.URL+"/{key}", "--group", "files=16MiB")
	tag := nodes[0].open(http.MethodGet, "no-cache").Header.Get("Etag")
	for _, p := range nodes {
		if got := p.open(http.MethodGet, "no-cache", "If-None-Match", tag); got.StatusCode != http.StatusNotModified {
			t.Errorf("%s: %s with the ETag %s, want 304 for %s", p.name, got.Status, got.Header.Get("Etag"), tag)
		}
		for key, want := range map[string]string{"no-store": "no-store", "public": ""} {
			if got := p.open(http.MethodGet, key).Header.Get("Cache-Control"); got != want {
				t.Errorf("%s: the origin's %s arrived as %q", p.name, key, got)
			}
		}
	}
	if n := confirmed.Load(); n != 2 {
		t.Errorf("the origin has confirmed the value %d times, want 2", n)
	}
	content.Store("two")
	for _, p := range nodes {
		if got := p.open(http.MethodGet, "no-cache", "If-None-Match", tag); got.StatusCode != http.StatusOK {
			t.Errorf("%s: %s after a change", p.name, got.Status)
		}
	}
}
