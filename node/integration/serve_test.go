package integration_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

func TestServeHoldsClientsUntilTheyAreLetIn(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	n := newNode(t, node.Config{Listen: "127.0.0.1:0", ClientListen: "127.0.0.1:0", HoldClients: hold})
	g := newGroup(t, n, "locks", node.GroupConfig{MaxBytes: 1 << 20})
	mustSet(t, g, "a", "first")
	for _, addr := range []string{n.Self().HTTPAddr, n.ClientAddr()} {
		wantClientsHeld(t, addr)
	}
	close(hold)
	reply, err := http.Get("http://" + n.ClientAddr() + "/_gocache/locks/a")
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	if got, err := io.ReadAll(reply.Body); string(got) != "first" {
		t.Errorf("got %q, %v; want the first value", got, err)
	}
}

// statusLater sends a request in the background. The channel gets its status, or 0.
func statusLater(t *testing.T, method, url string) <-chan int {
	status := make(chan int, 1)
	go func() { // ends with the test
		defer close(status)
		r, _ := http.NewRequestWithContext(t.Context(), method, url, nil)
		if reply, err := http.DefaultClient.Do(r); err == nil {
			reply.Body.Close()
			status <- reply.StatusCode
		}
	}()
	return status
}

func TestServeHoldsGroupRequestsButNotFallback(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	n := newNode(t, node.Config{Listen: "127.0.0.1:0", HoldRequests: hold, Fallback: http.NotFoundHandler()})
	addr, long := n.Self().HTTPAddr, strings.Repeat("k", 100<<10)
	put := statusLater(t, http.MethodPut, "http://"+addr+"/_gocache/locks/"+long)
	wantClientsHeld(t, addr)
	member := transport.NewClient(transport.ClientConfig{Addr: addr})
	defer member.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if resp, err := member.Do(ctx, transport.Request{Op: transport.Get, Peer: true, Group: "locks", Key: "a"}); err == nil {
		t.Errorf("a member got %v, want that it waits", resp.Code)
	}
	if got := <-statusLater(t, http.MethodGet, "http://"+addr+"/healthz"); got != http.StatusNotFound {
		t.Errorf("status %d, want that of the Fallback", got)
	}
	if _, err := n.NewGroup("locks", node.GroupConfig{MaxKeyBytes: len(long)}); err != nil {
		t.Fatal(err)
	}
	close(hold)
	if got := <-put; got != http.StatusNoContent {
		t.Errorf("the held PUT has the status %d", got)
	}
}

func TestLeaveDoesNotWaitForHeldRequests(t *testing.T) {
	t.Parallel()
	never := make(chan struct{})
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", ClientListen: "127.0.0.1:0", HoldRequests: never, HoldClients: never})
	if err != nil {
		t.Fatal(err)
	}
	addrs := []string{n.Self().HTTPAddr, n.ClientAddr()}
	var held []<-chan int
	for _, addr := range addrs {
		held = append(held, statusLater(t, http.MethodPut, "http://"+addr+"/_gocache/locks/a"))
	}
	wantClientsHeld(t, addrs[1]) // the PUTs arrive meanwhile
	if err := n.Leave(t.Context()); err != nil {
		t.Error(err)
	}
	for i, status := range held {
		if got := <-status; got != http.StatusServiceUnavailable && got != 0 {
			t.Errorf("%s: status %d, want a refusal", addrs[i], got)
		}
	}
}

// wantClientsHeld requires that requests in frames and in plain HTTP wait until their deadlines.
func wantClientsHeld(t *testing.T, addr string) {
	t.Helper()
	const patience = 50 * time.Millisecond
	client, err := node.NewClient(node.ClientConfig{Server: addr})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for name, call := range map[string]func(context.Context) error{
		"Get":     func(ctx context.Context) error { _, err := client.Get(ctx, "locks", "a"); return err },
		"GetMany": func(ctx context.Context) error { _, err := client.GetMany(ctx, "locks", []string{"a"}); return err },
		"Set":     func(ctx context.Context) error { return client.Set(ctx, "locks", "b", node.Value{}) },
		"plain GET": func(ctx context.Context) error {
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/_gocache/locks/a", nil)
			reply, err := http.DefaultClient.Do(r)
			if err == nil {
				reply.Body.Close()
			}
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s at %s: %v, want that it waits", name, addr, err)
		}
		cancel()
	}
}

func TestServeLoadsNothingForCacheOnlyRequest(t *testing.T) {
	n := nodetest.Start(t, 1)[0]
	o := echo()
	g := newGroup(t, n, "scores", node.GroupConfig{Load: o.load})
	mustGet(t, g, "Tom", "Tom")
	const keys = "\x0a\x03Tom\x0a\x03Ann" // the message Keys
	for _, c := range []struct{ method, path, body string }{
		{http.MethodGet, "scores/Ann", ""},
		{http.MethodPost, "scores", keys},
	} {
		url := "http://" + n.Self().HTTPAddr + "/_gocache/" + c.path
		r, err := http.NewRequestWithContext(t.Context(), c.method, url, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Cache-Control", "only-if-cached")
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if loads := o.calls.Load(); loads != 1 {
			t.Errorf("%s: %d keys were loaded", c.method, loads-1)
		}
	}
}

func TestServeLimitsGetManyLoadsToReplySize(t *testing.T) {
	for what, test := range map[string]struct {
		peer   bool
		owners []int
	}{
		"a member asks the owner": {true, []int{0}},
		"a client asks the owner": {false, []int{0}},
		"a client asks another":   {false, []int{1}},
		"a client asks for all":   {false, []int{0, 1}},
	} {
		t.Run(what, func(t *testing.T) {
			nodes := nodetest.Start(t, 2)
			o := &origin{answer: func(context.Context, string) (node.Value, error) {
				return node.Value{Data: bytes.Repeat([]byte("v"), 1<<20)}, nil
			}}
			nodetest.Group(t, nodes, "pages", node.GroupConfig{Load: o.load, MaxBytes: 1 << 30})
			var keys []string
			for _, owner := range test.owners {
				keys = append(keys, ownedBy(nodes[owner], "pages", transport.MaxKeys/len(test.owners))...)
			}
			got := byCode(askMany(t, nodes[0], test.peer, keys))
			if loads := o.calls.Load(); loads > mostLoads*int64(len(test.owners)) {
				t.Errorf("%d values were loaded for a reply that has room for 16", loads)
			}
			if got[transport.OK] < 12 || got[transport.OK]+got[transport.Omitted] != len(keys) {
				t.Errorf("the reply has %v", got)
			}
		})
	}
}

// mostLoads is how many values of 1 MiB may be loaded for a reply of 16 MiB: those that fit, and
// some that were already being loaded.
const mostLoads = 24

// askMany sends a GetMany to a node, as a peer or as a client.
func askMany(t *testing.T, n *node.Node, peer bool, keys []string) []transport.Response {
	t.Helper()
	c := transport.NewClient(transport.ClientConfig{Addr: n.Self().HTTPAddr})
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	resp, err := c.Do(ctx, transport.Request{Op: transport.GetMany, Group: "pages", Keys: keys, Peer: peer})
	if err != nil || resp.Code != transport.OK || len(resp.Items) != len(keys) {
		t.Fatalf("%v %s, %d items: %v", resp.Code, resp.Text, len(resp.Items), err)
	}
	return resp.Items
}

// keysToAsk returns as many keys as a request may have. A peer asks a node only for its own.
func keysToAsk(n *node.Node, peer bool) []string {
	if peer {
		return ownedBy(n, "pages", transport.MaxKeys)
	}
	return testKeys(transport.MaxKeys)
}

// byCode counts items by their code.
func byCode(items []transport.Response) map[transport.Code]int {
	counts := make(map[transport.Code]int)
	for i := range items {
		counts[items[i].Code]++
	}
	return counts
}

func TestServeAnswersSmallGetManyWholeAfterLargeOne(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	nodetest.Group(t, nodes, "pages", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
		if key[0] == 'l' {
			return node.Value{Data: make([]byte, 4<<20)}, nil
		}
		return node.Value{Data: []byte(key)}, nil
	}})
	for _, peer := range []bool{true, false} {
		askMany(t, nodes[0], peer, []string{"large 1", "large 2", "large 3"})
		keys := keysToAsk(nodes[0], peer)
		items := askMany(t, nodes[0], peer, keys)
		for i := range items {
			if string(items[i].Value) != keys[i] {
				t.Fatalf("peer %v: %q is %v %q", peer, keys[i], items[i].Code, items[i].Value)
			}
		}
	}
}

func TestServeAnswersAGetManyOfAbsentKeysAsAWhole(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	nodetest.Group(t, nodes, "pages", node.GroupConfig{Load: nothing})
	for _, peer := range []bool{true, false} {
		if got := byCode(askMany(t, nodes[0], peer, keysToAsk(nodes[0], peer))); got[transport.NotFound] != transport.MaxKeys {
			t.Errorf("peer %v: the reply has %v", peer, got)
		}
	}
}

func TestServeGivesAClientAllOfManyLargeValues(t *testing.T) {
	testenv.Long(t)
	nodes := nodetest.Start(t, 2)
	o := &origin{answer: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: make([]byte, 1<<20)}, nil
	}}
	nodetest.Group(t, nodes, "pages", node.GroupConfig{Load: o.load, MaxBytes: 1 << 30})
	c := newClient(t, node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
	found, err := c.GetMany(t.Context(), "pages", testKeys(50))
	if err != nil || len(found) != 50 || o.calls.Load() != 50 {
		t.Errorf("found %d of 50 by %d loads: %v", len(found), o.calls.Load(), err)
	}
}

func TestServeLeavesPathsOutsideTheProtocolToTheFallback(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.New(node.Config{Listener: l, Fallback: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusTeapot)
	})})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for path, want := range map[string]int{
		"/": http.StatusTeapot, "/healthz": http.StatusTeapot, "/_gocache/scores/Tom": http.StatusNotFound, "/_gocache/": http.StatusBadRequest,
	} {
		resp, err := http.Get("http://" + n.Self().HTTPAddr + path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s: %d, want %d", path, resp.StatusCode, want)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// The sender is in another view.
func TestServeReportsNoMissOfAnotherMembersKey(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		get := transport.Request{Op: transport.Get, Key: ownedBy(nodes[1], "scores", 1)[0]}
		if code := s.send(nodes[0].Self().HTTPAddr, get); code != transport.NotCached {
			t.Errorf("got %v, want %v", code, transport.NotCached)
		}
	})
}

func TestServeRefusesAnUpdateWithoutAnID(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.start(1)[0]
		nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{})
		c := transport.NewClient(transport.ClientConfig{Addr: n.Self().HTTPAddr, Dial: s.dial})
		defer c.Close()
		resp, err := c.Do(t.Context(), transport.Request{Op: transport.Update, Group: "scores", Key: "Tom", Change: &transport.Change{Op: uint8(node.Put)}})
		if err != nil || resp.Code != transport.BadRequest || !strings.Contains(resp.Text, "missing update id") {
			t.Errorf("got %+v, %v", resp, err)
		}
	})
}
