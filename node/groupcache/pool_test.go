package groupcache_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/transport"
)

const keys = 100

// getAll gets all keys from each process, and returns how many loads there were.
func getAll(t *testing.T, processes []*process) int {
	t.Helper()
	before := loads(t, processes)
	for i := range keys {
		for _, p := range processes {
			p.get(t, "key "+strconv.Itoa(i))
		}
	}
	return loads(t, processes) - before
}

func loads(t *testing.T, processes []*process) (sum int) {
	t.Helper()
	for _, p := range processes {
		s := p.state(t)
		sum += int(s.Stats.LocalLoads)
	}
	return sum
}

func TestProcessesLoadEachKeyOnce(t *testing.T) {
	for name, p := range map[string]program{
		"served by the default mux":           {Mount: "default"},
		"mounted by the program as well":      {Mount: "twice"},
		"only at a path of its own":           {Mount: "/cache/"},
		"behind a handler that cannot hijack": {Mount: "wrapped"},
		"by the program's own transports":     {Mount: "/cache/", Sender: "me"},
		"with a secret and no encryption":     {Mount: "/cache/", Sender: "me", Token: "t0ken", Secret: "the secret", Unencrypted: true},
		"with a token":                        {Mount: "/cache/", Token: "t0ken"},
	} {
		t.Run(name, func(t *testing.T) {
			processes := startAll(t, 2, p)
			if n := getAll(t, processes); n != keys {
				t.Errorf("%d loads of %d keys", n, keys)
			}
			var fetched, served int64
			for _, p := range processes {
				s := p.state(t)
				fetched += int64(s.Stats.PeerLoads)
				served += int64(s.Stats.ServerRequests)
				if s.Stats.PeerErrors != 0 || s.Stats.Gets != s.Stats.CacheHits+s.Stats.Loads {
					t.Errorf("%+v", s.Stats)
				}
			}
			if fetched != keys || served != keys {
				t.Errorf("%d fetched and %d served, want %d", fetched, served, keys)
			}
		})
	}
}

func TestASecretDisablesGroupcacheProtocol(t *testing.T) {
	processes := startAll(t, 2, program{Mount: "/cache/", Sender: "me", Secret: "the secret"})
	getAll(t, processes)
	for _, p := range processes {
		if s := p.state(t).Stats; s.ServerRequests != 0 || s.PeerErrors == 0 {
			t.Errorf("%+v, want errors instead of requests", s)
		}
	}
}

func TestManyCallersOfAColdKeyCauseOneLoad(t *testing.T) {
	processes := startAll(t, 3, program{Mount: "default"})
	before := loads(t, processes)
	var all sync.WaitGroup
	for i := range 200 {
		all.Go(func() { processes[i%len(processes)].get(t, "cold") })
	}
	all.Wait()
	if n := loads(t, processes) - before; n != 1 {
		t.Errorf("%d loads", n)
	}
}

// A process whose URL is not in the list is a client of the others.
func TestAProcessOutsideOfTheListOnlyAsks(t *testing.T) {
	listeners, urls := listen(t, 3)
	var processes []*process
	for i, l := range listeners {
		processes = append(processes, start(t, l, program{Self: urls[i], Peers: urls[:2], Mount: "default"}))
	}
	if n := getAll(t, processes); n != keys {
		t.Errorf("%d loads of %d keys", n, keys)
	}
	if s := processes[2].state(t); s.Stats.LocalLoads != 1 { // before it had a pool
		t.Errorf("the third process has loaded %d keys itself", s.Stats.LocalLoads)
	}
}

func TestGetterErrorIsReturnedForAnyOwner(t *testing.T) {
	for _, p := range startAll(t, 2, program{Mount: "default"}) {
		if got := p.page(t, "/get?key=missing"); got != "missing: true" {
			t.Error(got)
		}
	}
}

func TestSurvivorsServeKeysOfDeadProcess(t *testing.T) {
	processes := startAll(t, 3, program{Mount: "default"})
	getAll(t, processes)
	processes[0].kill()
	waitForView(t, processes[1:]...) // until then, they may serve the copies that it has lent
	if n := getAll(t, processes[1:]); n == 0 || n > keys/2+keys/4 {
		t.Errorf("%d loads of the %d keys, of which a third was lost", n, keys)
	}
	if n := getAll(t, processes[1:]); n != 0 {
		t.Errorf("%d more loads", n)
	}
}

func TestTheNodeRemovesKeysEverywhere(t *testing.T) {
	processes := startAll(t, 2, program{Mount: "default"})
	getAll(t, processes)
	for i, p := range processes {
		if got := p.page(t, "/remove?key="+url.QueryEscape("key "+strconv.Itoa(i))); got != "<nil>" {
			t.Error(got)
		}
	}
	if n := getAll(t, processes); n != 2 {
		t.Errorf("%d loads after 2 keys were removed", n)
	}
}

func TestWritesFailIfTheyMissCopies(t *testing.T) {
	for name, edit := range map[string]func(writer, other *program){
		"Transport":             func(writer, _ *program) { writer.Sender = "me" },
		"Context":               func(writer, _ *program) { writer.Context = true },
		"Transport of the peer": func(_, other *program) { other.Sender = "me" },
		"Context of the peer":   func(_, other *program) { other.Context = true },
		"https":                 func(writer, _ *program) { writer.Peers = []string{writer.Self, "https://127.0.0.1:1"} },
		"not listed":            func(writer, other *program) { writer.Peers = []string{other.Self} },
	} {
		t.Run(name, func(t *testing.T) {
			listeners, urls := listen(t, 2)
			writer, other := program{Self: urls[0], Peers: urls, Mount: "default"}, program{Self: urls[1], Peers: urls, Mount: "default"}
			edit(&writer, &other)
			start(t, listeners[1], other)
			if got := start(t, listeners[0], writer).page(t, "/write"); got != "null\n" {
				t.Errorf("these have succeeded: %s", got)
			}
		})
	}
}

func TestRemoveFailsWithAPeerThatRunsGroupcache(t *testing.T) {
	old := httptest.NewServer(http.NotFoundHandler()) // it knows no other protocol either
	defer old.Close()
	listeners, urls := listen(t, 1)
	p := start(t, listeners[0], program{Self: urls[0], Peers: []string{urls[0], old.URL}, Mount: "default"})
	for i := range 12 {
		if got := p.page(t, "/remove?key="+strconv.Itoa(i)); !strings.Contains(got, "golang/groupcache") {
			t.Errorf("got %s, want an error that names the cause", got)
		}
	}
}

func TestLeavingProcessHandsOffEntries(t *testing.T) {
	processes := startAll(t, 3, program{Mount: "default"})
	getAll(t, processes)
	processes[0].page(t, "/leave")
	processes[0].kill()
	if n := getAll(t, processes[1:]); n != 0 {
		t.Errorf("%d loads", n)
	}
}

func TestThePoolsNodeJoinsByGossip(t *testing.T) {
	listeners, urls := listen(t, 2)
	first := start(t, listeners[0], program{Self: urls[0], Mount: "/cache/", Gossip: true})
	second := start(t, listeners[1], program{Self: urls[1], Mount: "/cache/", Gossip: true, Seed: first.state(t).Gossip})
	processes := []*process{first, second}
	waitForRing(t, first.node, second.node)
	if n := getAll(t, processes); n != keys {
		t.Errorf("%d loads of %d keys", n, keys)
	}
}

func TestAPoolAndANodeAreOneCluster(t *testing.T) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", GossipProfile: node.GossipLocal()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	var loaded atomic.Int64
	g, err := n.NewGroup("letters", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
		loaded.Add(1)
		return node.Value{Data: []byte("<" + key + ">")}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	listeners, urls := listen(t, 1)
	p := start(t, listeners[0], program{Self: urls[0], Mount: "/_gocache/", Gossip: true, Seed: n.Self().GossipAddr})
	waitForRing(t, p.node, func(*testing.T) node.Stats { return n.Stats() })
	before := loads(t, []*process{p})
	for i := range keys {
		key := "key " + strconv.Itoa(i)
		p.get(t, key)
		if v, err := g.Get(t.Context(), key); v.String() != "<"+key+">" || err != nil {
			t.Errorf("the node got %q, %v", v, err)
		}
	}
	if here, there := int(loaded.Load()), loads(t, []*process{p})-before; here+there != keys || here == 0 || there == 0 {
		t.Errorf("%d and %d loads of %d keys", here, there, keys)
	}
}

// Groupcache has no limits. Those of a node are 64 MiB and 4 KiB, if nobody changes them.
func TestLargeValuesAndLongKeysReachPeers(t *testing.T) {
	testenv.Long(t)
	const length = 65 << 20 // and the group has only 1 MiB
	long := strings.Repeat("k", 100<<10)
	for _, p := range startAll(t, 2, program{Mount: "default"}) {
		if got := len(p.page(t, "/get?key="+strconv.Itoa(length))); got != length {
			t.Errorf("got %d bytes, want %d", got, length)
		}
		p.get(t, long)
	}
}

// status returns the status of the reply to a request with the given header fields.
func (p *process) status(t *testing.T, method, path string, header http.Header) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, p.url+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header = header
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	return reply.StatusCode
}

func TestNobodyWritesThroughAProxy(t *testing.T) {
	p := startAll(t, 1, program{Mount: "default"})[0]
	for _, header := range []http.Header{{"Via": {"1.1 proxy"}}, {"X-Forwarded-For": {"127.0.0.1"}, "Gocache-Hop": {"1"}}} {
		for request, want := range map[string]int{"PUT /k": 401, "DELETE /k": 401, "DELETE ": 401, "DELETE ?prefix=k": 401, "GET /k": 200} {
			method, path, _ := strings.Cut(request, " ")
			if got := p.status(t, method, "/_groupcache/letters"+path, header); got != want {
				t.Errorf("%s with %v: got %d, want %d", request, header, got, want)
			}
		}
	}
	p.get(t, "k")
}

// The process knows itself by an address that is not this machine's, so the test is a stranger
// until it is in the list. Nothing is sent to that address.
func TestOnlyTheAddressesOfPeersWrite(t *testing.T) {
	const self = "http://192.0.2.1:8000"
	listeners, urls := listen(t, 1)
	p := startAt(t, listeners[0], urls[0], program{Self: self, Mount: "default"})
	for _, plain := range []bool{false, true} {
		c := transport.NewClient(transport.ClientConfig{Addr: strings.TrimPrefix(p.url, "http://"), BasePath: "/_groupcache/", Plain: plain})
		defer c.Close()
		for _, step := range []struct {
			peers  string
			writes bool
		}{
			{"", false}, {"peer=http://127.0.0.1:1", true}, {"", false}, {"peer=http://localhost:1", true},
		} {
			p.page(t, "/set?"+step.peers)
			for op, want := range map[transport.Op]bool{transport.Get: true, transport.Remove: step.writes} {
				resp, err := c.Do(t.Context(), transport.Request{Op: op, Group: "letters", Key: "k", Peer: true})
				if err != nil || (resp.Code != transport.Unauthorized) != want {
					t.Errorf("plain %v, %q, op %d: got %v %q, %v", plain, step.peers, op, resp.Code, resp.Text, err)
				}
			}
		}
	}
}
