package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// newNode starts a node, and closes it when the test ends.
func newNode(t testing.TB, cfg node.Config) *node.Node {
	t.Helper()
	n, err := node.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// newClient creates a client, and closes it when the test ends.
func newClient(t testing.TB, cfg node.ClientConfig) *node.Client {
	t.Helper()
	c, err := node.NewClient(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func newGroup(t testing.TB, n *node.Node, name string, cfg node.GroupConfig) *node.Group {
	t.Helper()
	return nodetest.Group(t, []*node.Node{n}, name, cfg)[0]
}

// single makes a group on a node that opens no port. It can be used in a synctest bubble.
func single(t testing.TB, cfg node.GroupConfig) *node.Group {
	t.Helper()
	n := newNode(t, node.Config{})
	return newGroup(t, n, "scores", cfg)
}

// origin has a Loader that counts its calls and returns what answer returns.
type origin struct {
	calls  atomic.Int64
	answer func(ctx context.Context, key string) (node.Value, error)
}

func (o *origin) load(ctx context.Context, key string) (node.Value, error) {
	o.calls.Add(1)
	return o.answer(ctx, key)
}

// numbered returns an origin whose values are the numbers of its calls.
func numbered() *origin {
	o := &origin{}
	o.answer = func(context.Context, string) (node.Value, error) {
		return node.Value{Data: []byte(strconv.FormatInt(o.calls.Load(), 10))}, nil
	}
	return o
}

// nothing is the Loader of an origin without any keys.
func nothing(context.Context, string) (node.Value, error) { return node.Value{}, node.ErrNotFound }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func pauseFor(d time.Duration) { <-time.After(d) }

func mustGet(t testing.TB, g *node.Group, key, want string) {
	t.Helper()
	if !wantGet(t, g, key, want) {
		t.FailNow()
	}
}

func mustGetAll(t testing.TB, g *node.Group, keys []string, want string) {
	t.Helper()
	for _, key := range keys {
		mustGet(t, g, key, want)
	}
}

// mustEcho gets keys one by one, and fails unless the value of each is the key: see echo.
func mustEcho(t testing.TB, g *node.Group, keys []string) {
	t.Helper()
	for _, key := range keys {
		mustGet(t, g, key, key)
	}
}

// wantGet is mustGet for other goroutines than the test's. It does not end the test.
func wantGet(t testing.TB, g *node.Group, key, want string) bool {
	t.Helper()
	v, err := g.Get(t.Context(), key)
	if err != nil || v.String() != want {
		t.Errorf("Get(%q) = %q, %v; want %q", key, v, err, want)
		return false
	}
	return true
}

func second[T any](_ T, err error) error { return err }

// echo returns an origin in which the value of each key is the key.
func echo() *origin {
	return &origin{answer: func(_ context.Context, key string) (node.Value, error) {
		return node.Value{Data: []byte(key)}, nil
	}}
}

func testKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("user:%06d", i)
	}
	return keys
}

// ownedBy returns n keys that a node owns.
func ownedBy(owner *node.Node, group string, n int) []string {
	var keys []string
	for i := 0; len(keys) < n; i++ {
		key := "key:" + strconv.Itoa(i)
		if owner.Owners(group, key, 1)[0].Name == owner.Self().Name {
			keys = append(keys, key)
		}
	}
	return keys
}

// held returns the number of owned entries in all of the groups.
func held(groups []*node.Group) int {
	sum := 0
	for _, g := range groups {
		sum += g.Stats().Owned.Entries
	}
	return sum
}

func waitFor(t testing.TB, what string, done func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for limit := time.After(2 * time.Minute); !done(); {
		select {
		case <-tick.C:
		case <-limit:
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

const (
	// clockAhead is how far the clock of one member is ahead of the others'.
	clockAhead = time.Minute

	// aWhile is longer than a member counts as a new one, to which others forward writes.
	aWhile = 10 * time.Second
)

// ownedInOrder returns a key whose owners on the ring are these nodes, in this order.
func ownedInOrder(nodes []*node.Node, group string) string {
	for i := 0; ; i++ {
		key, inOrder := "key:"+strconv.Itoa(i), true
		for j, owner := range nodes[0].Owners(group, key, len(nodes)) {
			inOrder = inOrder && owner.Name == nodes[j].Self().Name
		}
		if inOrder {
			return key
		}
	}
}

// elsewhere is an address that no machine has (RFC 5737).
const elsewhere = "198.51.100.1"

// sent counts the requests to peers by their outcome.
func sent(g *node.Group) map[string]uint64 {
	counts := map[string]uint64{}
	for _, r := range g.Stats().PeerRequests {
		counts[r.Code] += r.Count
	}
	return counts
}

// mustBorrow has a member get a key, and fails unless it keeps a copy.
func mustBorrow(t *testing.T, g *node.Group, key, want string) {
	t.Helper()
	settle() // the members confirm a new group
	mustGet(t, g, key, want)
	if held, _ := hook.Of(g).Held(key); node.Source(held.From) != node.SourceHot {
		t.Fatalf("there is no copy of %q", key)
	}
}

// requests returns the number of requests that were sent to peers.
func requests(g *node.Group) (sum uint64) {
	for _, n := range sent(g) {
		sum += n
	}
	return sum
}

// wantLoads gets all keys, and checks that this took at most some loads: the others were still held
// somewhere.
func wantLoads(t testing.TB, o *origin, before int64, most int, g *node.Group, keys []string) {
	t.Helper()
	mustEcho(t, g, keys)
	if n := o.calls.Load() - before; n > int64(most) {
		t.Errorf("%d loads of %d resident keys", n, len(keys))
	}
}

// wantOwnedHeld checks that a node holds those of the keys that it owns. A Get would not show that,
// because it also asks the previous owners.
func wantOwnedHeld(t testing.TB, n *node.Node, g *node.Group, keys []string) {
	t.Helper()
	for _, key := range keys {
		if _, held := hook.Of(g).Held(key); !held && n.Owners(g.Name(), key, 1)[0].Name == n.Self().Name {
			t.Fatalf("%s owns %q, and does not hold it", n.Self().Name, key)
		}
	}
}

// TestMain fails if a goroutine is left. Those of gossip get time to end: see Node.Close.
func TestMain(m *testing.M) {
	testenv.CollectLessOften()
	replaceResolver()
	code, end := m.Run(), time.Now().Add(8*node.GossipLAN().ProbeInterval)
	leaks := goleak.Find()
	for leaks != nil && time.Now().Before(end) {
		leaks = goleak.Find()
	}
	if leaks != nil {
		log.Fatal(leaks)
	}
	os.Exit(code)
}

func countDescriptors(t testing.TB) int {
	t.Helper()
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skipf("this system does not list the open files of a process: %v", err)
	}
	return len(open)
}

// reachEachOther checks that nodes ask each other for keys, and so load each key once.
func reachEachOther(t *testing.T, nodes []*node.Node) {
	t.Helper()
	o := echo()
	for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load}) {
		mustEcho(t, g, testKeys(20))
	}
	if n := o.calls.Load(); n != 20 {
		t.Errorf("%d loads of 20 keys: the members do not reach each other", n)
	}
}

// wantMany gets keys, and checks that all are found but those that begin with "absent".
func wantMany(t testing.TB, g *node.Group, keys []string) {
	t.Helper()
	found, err := g.GetMany(t.Context(), keys)
	if err != nil {
		t.Error(err)
	}
	for _, key := range keys {
		if v, ok := found[key]; ok == strings.HasPrefix(key, "absent") || ok && v.String() != key {
			t.Errorf("%q is %q, %v", key, v, ok)
		}
	}
}

// join lets a node join another one. It tries again if that fails, because a busy node may answer
// too late.
func join(t testing.TB, n, seed *node.Node) {
	t.Helper()
	waitFor(t, n.Self().Name+" has joined", func() bool {
		err := n.Join(t.Context(), seed.Self().GossipAddr)
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
}

// mustJoin fails the test unless the first attempt to join succeeds.
func mustJoin(t testing.TB, n *node.Node, seeds ...string) {
	t.Helper()
	if err := n.Join(t.Context(), seeds...); err != nil {
		t.Fatal(err)
	}
}

func mustLeave(t testing.TB, n *node.Node) {
	t.Helper()
	if err := n.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func mustSet(t testing.TB, g *node.Group, key, value string) {
	t.Helper()
	if err := g.Set(t.Context(), key, node.Value{Data: []byte(value)}); err != nil {
		t.Fatal(err)
	}
}

func mustSetAll(t testing.TB, g *node.Group, keys []string, value string) {
	t.Helper()
	for _, key := range keys {
		mustSet(t, g, key, value)
	}
}

func mustRemove(t testing.TB, g *node.Group, keys ...string) {
	t.Helper()
	if err := g.Remove(t.Context(), keys...); err != nil {
		t.Fatal(err)
	}
}

func mustPurge(t testing.TB, g *node.Group) {
	t.Helper()
	if err := g.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func mustMiss(t *testing.T, g *node.Group, key string) {
	t.Helper()
	if v, err := g.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("%q is %q, %v; want ErrNotFound", key, v, err)
	}
}

// logBuffer collects a log. It may be used concurrently.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// passesOver reports whether a node sends a peer no peeks, because it may be paused or is down.
func passesOver(n, peer *node.Node) bool {
	return refuses(peersOf(n).View().Find(peer.Self().Name).Ask)
}

// countsAsDown reports whether a node does not even send a peer the requests that only this peer
// can answer.
func countsAsDown(n, peer *node.Node) bool {
	return refuses(func(ctx context.Context, r *transport.Request) (transport.Response, error) {
		r.CachedOnly = false
		return peersOf(n).View().Find(peer.Self().Name).Ask(ctx, r)
	})
}

// refuses reports whether ask refuses a request. The request is cancelled, so its outcome does not
// count for the peer.
func refuses(ask func(context.Context, *transport.Request) (transport.Response, error)) bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := ask(ctx, peers.PeekRequest("scores", "Tom", 0))
	return err != nil && !errors.Is(err, context.Canceled)
}

// increment adds 1 to a counter from all groups at once, so many times.
func increment(t *testing.T, groups []*node.Group, key string, times int) {
	t.Helper()
	var all sync.WaitGroup
	for i := range times {
		all.Go(func() {
			if _, err := groups[i%len(groups)].Update(t.Context(), key, count(1)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// count is an increment that creates the counter.
func count(by uint64) node.Update {
	return node.Update{Op: node.Increment, Delta: by, Create: true, Initial: by}
}

func mustUpdate(t testing.TB, g *node.Group, key string, u node.Update) node.Item {
	t.Helper()
	item, err := g.Update(t.Context(), key, u)
	if err != nil {
		t.Fatal(err)
	}
	return item
}

var problemLine = regexp.MustCompile(`(?m)^.*"kind":".*\n`)

// withoutProblems returns a log without the lines that mark the beginning and end of problems.
func withoutProblems(log string) string { return problemLine.ReplaceAllString(log, "") }
