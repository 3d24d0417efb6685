package groupcache_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
	"github.com/p2pcache/p2pcache/node/internal/machine"
)

// cuttableNetwork fails the connections that a process has made to some peers, and new ones.
type cuttableNetwork struct{ cut atomic.Pointer[[]string] }

// remoteHost is an address for documentation, which a cuttableNetwork maps to loopback.
const remoteHost = "192.0.2.1"

var errCut = errors.New("the network is cut")

// useCuttableNetwork registers the page /cut, which takes the URLs of the peers to cut off.
func useCuttableNetwork(cfg *node.Config) {
	n := &cuttableNetwork{}
	n.cut.Store(new([]string))
	machine.Use(cfg, machine.Machine{Dial: n.dial, NoRelays: true})
	http.DefaultTransport = &http.Transport{DialContext: n.dial}
	http.HandleFunc("/cut", func(_ http.ResponseWriter, r *http.Request) { n.cut.Store(new(r.URL.Query()["peer"])) })
}

func (n *cuttableNetwork) isCut(addr string) bool {
	return slices.Contains(*n.cut.Load(), "http://"+addr)
}

func (n *cuttableNetwork) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if n.isCut(addr) {
		return nil, errCut
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, strings.Replace(addr, remoteHost, "127.0.0.1", 1))
	if err != nil {
		return nil, err
	}
	return cuttableConn{conn, n}, nil
}

type cuttableConn struct {
	net.Conn
	network *cuttableNetwork
}

// Write implements net.Conn.
func (c cuttableConn) Write(b []byte) (int, error) {
	if c.network.isCut(c.RemoteAddr().String()) {
		return 0, errCut
	}
	return c.Conn.Write(b)
}

// cut keeps the process from sending requests to some others, and to no more than those.
func (p *process) cut(t *testing.T, others ...*process) {
	t.Helper()
	query := url.Values{}
	for _, other := range others {
		query.Add("peer", other.url)
	}
	p.page(t, "/cut?"+query.Encode())
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for !holds() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// waitForView waits until the processes have leases for a view of just themselves.
func waitForView(t *testing.T, processes ...*process) {
	t.Helper()
	for _, p := range processes {
		eventually(t, "the view is open", func() bool {
			view := p.state(t).View
			return view.HasLease && view.IsOpen && len(view.Members) == len(processes)
		})
	}
}

func (p *process) waitForNoLease(t *testing.T) {
	t.Helper()
	eventually(t, "the lease has ended", func() bool { return !p.state(t).View.HasLease })
}

// origin is a file. Its content is a version, and the value of all of its keys.
type origin struct{ path string }

const originKeys = 20

func newOrigin(t *testing.T) origin {
	t.Helper()
	o := origin{filepath.Join(t.TempDir(), "origin")}
	o.write(t, 0)
	return o
}

func (o origin) write(t *testing.T, version int) {
	t.Helper()
	err := os.WriteFile(o.path+".new", []byte(strconv.Itoa(version)), 0o600)
	if err := errors.Join(err, os.Rename(o.path+".new", o.path)); err != nil {
		t.Fatal(err)
	}
}

func (o origin) query(key int) string {
	return "?key=" + url.QueryEscape(fmt.Sprintf("file %s#%d", o.path, key))
}

// expect checks the value of all keys on all processes.
func (o origin) expect(t *testing.T, version int, processes ...*process) {
	t.Helper()
	for key := range originKeys {
		for _, p := range processes {
			if got := p.page(t, "/get"+o.query(key)); got != strconv.Itoa(version) {
				t.Fatalf("%s got %q of key %d, want %d", p.url, got, key, version)
			}
		}
	}
}

const succeeded = "<nil>"

func TestAPoolCachesWithoutAMajority(t *testing.T) {
	t.Parallel()
	listeners, urls := listen(t, 4)
	var processes []*process
	startTwo := func() {
		for range 2 {
			i := len(processes)
			processes = append(processes, start(t, listeners[i], program{Self: urls[i], Peers: urls, Mount: "default"}))
		}
	}
	startTwo()
	if n := getAll(t, processes); n < keys || n >= 2*keys {
		t.Errorf("%d loads of %d keys, of which the silent peers own some", n, keys)
	}
	if n := getAll(t, processes); n != 0 {
		t.Errorf("%d more loads", n)
	}
	o := newOrigin(t)
	o.expect(t, 0, processes...)
	o.write(t, 1)
	if got := processes[0].page(t, "/remove"+o.query(0)); got == succeeded {
		t.Error("Remove has succeeded without a majority")
	}

	startTwo()
	waitForView(t, processes...)
	o.expect(t, 1, processes...)
}

func TestRemoveFailsWhileAPeerIsCutOff(t *testing.T) {
	t.Parallel()
	all := startAll(t, 3, program{Mount: "/cache/", Cuttable: true})
	waitForView(t, all...)
	o := newOrigin(t)
	all[0].cut(t, all[2])
	all[1].cut(t, all[2])
	all[2].cut(t, all[0], all[1])
	all[2].waitForNoLease(t)
	waitForView(t, all[:2]...)
	o.expect(t, 0, all...)
	o.write(t, 1)
	o.expect(t, 0, all...) // both sides have cached it
	got := all[0].page(t, "/remove"+o.query(0))
	if !strings.Contains(got, strings.TrimPrefix(all[2].url, "http://")) {
		t.Errorf("got %s, want an error that names the peer", got)
	}

	for _, p := range all {
		p.cut(t)
	}
	waitForView(t, all...)
	eventually(t, "a purge succeeds", func() bool { return all[0].page(t, "/purge") == succeeded })
	o.expect(t, 1, all...)
}

// A peer that cannot dial out has no lease, but it still answers.
func TestWritesReachAPeerWithoutALease(t *testing.T) {
	t.Parallel()
	all := startAll(t, 3, program{Mount: "/cache/", Cuttable: true})
	waitForView(t, all...)
	o := newOrigin(t)
	all[2].cut(t, all[0], all[1])
	all[2].waitForNoLease(t)
	waitForView(t, all[:2]...)
	o.expect(t, 0, all...)
	o.write(t, 1)
	o.expect(t, 0, all...)
	for key := range originKeys {
		if got := all[0].page(t, "/remove"+o.query(key)); got != succeeded {
			t.Fatal(got)
		}
	}
	o.expect(t, 1, all...)
	o.write(t, 2)
	if got := all[1].page(t, "/purge"); got != succeeded {
		t.Fatal(got)
	}
	o.expect(t, 2, all...)
}

func TestRemoveSucceedsAfterAPeerHasStopped(t *testing.T) {
	t.Parallel()
	all := startAll(t, 4, program{Mount: "default"})
	waitForView(t, all...)
	o := newOrigin(t)
	o.expect(t, 0, all...)
	all[2].page(t, "/leave") // and it goes on running
	all[3].kill()
	for version := 1; version <= 2; version++ {
		o.write(t, version)
		for key := range originKeys {
			if got := all[0].page(t, "/remove"+o.query(key)); got != succeeded {
				t.Fatal(got)
			}
		}
		o.expect(t, version, all[:3]...)
	}
}

// The peers know each other by addresses that are not loopback. Nothing is sent to those.
func TestARefusalCountsOnlyAfterAnExit(t *testing.T) {
	t.Parallel()
	listeners, urls := listen(t, 4)
	var listed []string
	for _, url := range urls {
		listed = append(listed, strings.Replace(url, "127.0.0.1", remoteHost, 1))
	}
	listeners[3].Close()
	var all []*process
	for i := range 3 {
		p := program{Self: listed[i], Peers: listed, Mount: "/cache/", Cuttable: true, Secret: "the secret"}
		all = append(all, startAt(t, listeners[i], urls[i], p))
	}
	waitForView(t, all...)
	if got := all[0].page(t, "/remove?key=k"); !strings.Contains(got, strings.TrimPrefix(listed[3], "http://")) {
		t.Errorf("got %s, want an error that names the peer that has always refused", got)
	}
	for _, p := range all {
		p.page(t, "/set?"+url.Values{"peer": listed[:3]}.Encode())
	}
	all[2].kill()
	waitForView(t, all[:2]...)
	if got := all[0].page(t, "/remove?key=k"); got != succeeded {
		t.Error(got)
	}
}

func TestAMajorityFetchesFromAPeerThatRunsGroupcache(t *testing.T) {
	t.Parallel()
	var fetches atomic.Int64
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, ok := strings.CutPrefix(r.URL.Path, "/_groupcache/letters/")
		if !ok {
			http.Error(w, "bad request", http.StatusBadRequest)
			return
		}
		fetches.Add(1)
		body, _ := proto.Marshal(&groupcachepb.GetResponse{Value: []byte("<" + key + ">")})
		w.Write(body)
	}))
	defer old.Close()
	listeners, urls := listen(t, 2)
	all := append(slices.Clone(urls), old.URL)
	a := start(t, listeners[0], program{Self: urls[0], Peers: all, Mount: "default"})
	b := start(t, listeners[1], program{Self: urls[1], Peers: all, Mount: "default"})
	waitForView(t, a, b)
	if n := getAll(t, []*process{a, b}); n == 0 || n >= keys || fetches.Load() == 0 {
		t.Errorf("%d loads and %d fetches of %d keys", n, fetches.Load(), keys)
	}
	for _, p := range []*process{a, b} { // the first failure is due to b's list alone
		a.page(t, "/set?"+url.Values{"peer": urls}.Encode())
		if got := p.page(t, "/remove?key=k"); !strings.Contains(got, "golang/groupcache") {
			t.Errorf("got %s, want an error that names the cause", got)
		}
	}
	b.page(t, "/set?"+url.Values{"peer": urls}.Encode())
	if got := a.page(t, "/remove?key=k"); got != succeeded {
		t.Error(got)
	}
}

func TestNoStaleReadFollowsARemoveWhileLinksFail(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := startAll(t, 3, program{Mount: "/cache/", Cuttable: true})
	waitForView(t, all...)
	o := newOrigin(t)
	var removed [originKeys]atomic.Int64 // the version before the last Remove that has succeeded
	ctx, stop := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop()
	for _, p := range all {
		readers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := i % originKeys
				least := removed[key].Load()
				got := p.page(t, "/get"+o.query(key))
				if version, err := strconv.ParseInt(got, 10, 64); err != nil || version < least {
					t.Errorf("%s got %q of key %d, want at least %d", p.url, got, key, least)
					return
				}
			}
		})
	}
	version, successes := 0, 0
	for _, cut := range [][3][]*process{{}, {2: all[:2]}, {}, {all[1:], all[:1], all[:1]}, {}} {
		for i, p := range all {
			p.cut(t, cut[i]...)
		}
		for end := time.Now().Add(8 * time.Second); time.Now().Before(end); {
			version++
			o.write(t, version)
			key := version % originKeys
			if all[version%len(all)].page(t, "/remove"+o.query(key)) == succeeded {
				removed[key].Store(int64(version))
				successes++
			}
		}
	}
	if successes < 2*originKeys {
		t.Errorf("only %d of %d calls of Remove have succeeded", successes, version)
	}
}
