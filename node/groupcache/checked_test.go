package groupcache_test

import (
	"context"
	"net/url"
	"os"
	"strconv"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

// startPair starts two processes that list each other.
func startPair(t *testing.T, a, b program) (_, _ *process) {
	t.Helper()
	listeners, urls := listen(t, 2)
	a.Self, a.Peers = urls[0], urls
	b.Self, b.Peers = urls[1], urls
	first, second := start(t, listeners[0], a), start(t, listeners[1], b)
	waitForView(t, first, second)
	waitForRing(t, first.node, second.node)
	return first, second
}

// foreignKey returns a key with a prefix that another member owns.
func (p *process) foreignKey(t *testing.T, prefix string) string {
	t.Helper()
	for i := 0; ; i++ {
		if key := prefix + strconv.Itoa(i); p.page(t, "/owns?key="+url.QueryEscape(key)) == "false" {
			return key
		}
	}
}

// waitForHits waits until a round of Gets has only hits. A late lease may cost a reload.
func (p *process) waitForHits(t *testing.T, round func()) {
	t.Helper()
	eventually(t, "all Gets are hits", func() bool {
		before := p.state(t).Stats
		round()
		after := p.state(t).Stats
		return after.CacheHits-before.CacheHits == after.Gets-before.Gets &&
			after.LocalLoads == before.LocalLoads && after.PeerErrors == before.PeerErrors
	})
}

func TestAValueIsCachedIfItsOwnerFails(t *testing.T) {
	t.Parallel()
	for name, withContext := range map[string]bool{"between nodes": false, "with HTTPPool.Context": true} {
		t.Run(name, func(t *testing.T) {
			p, _ := startPair(t, program{Mount: "default", Context: withContext}, program{Mount: "default", NoOrigin: true})
			p.waitForHits(t, func() { getAll(t, []*process{p}) })
		})
	}
}

// startBesideFailingOwner starts a process, and returns it with the group of another member, whose
// loads all fail. That member is no pool, so only the nodes hear of its writes.
func startBesideFailingOwner(t *testing.T, prog program) (*process, *node.Group) {
	t.Helper()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	owner, err := n.NewGroup("letters", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		return node.Value{}, errMissing
	}})
	if err != nil {
		t.Fatal(err)
	}
	listeners, urls := listen(t, 1)
	urls = append(urls, "http://"+n.Self().HTTPAddr)
	if err := n.SetPeers(urls...); err != nil {
		t.Fatal(err)
	}
	prog.Self, prog.Peers, prog.Mount = urls[0], urls, "/_gocache/"
	p := start(t, listeners[0], prog)
	waitForRing(t, p.node, func(*testing.T) node.Stats { return n.Stats() })
	return p, owner
}

func TestAValueThatWasLoadedForItsOwnerDoesNotSurviveARemove(t *testing.T) {
	t.Parallel()
	p, owner := startBesideFailingOwner(t, program{})
	o := newOrigin(t)
	key := p.foreignKey(t, "file "+o.path+"#")
	expect := func(key string, version int) {
		if got := p.page(t, "/get?key="+url.QueryEscape(key)); got != strconv.Itoa(version) {
			t.Errorf("got %q, want %d", got, version)
		}
	}
	writes := []func() error{
		func() error { return owner.Remove(t.Context(), key) },
		func() error { return owner.RemovePrefix(t.Context(), "file ") },
		func() error { return owner.Purge(t.Context()) },
	}
	for version, write := range writes {
		p.waitForHits(t, func() { expect(key, version) })
		o.write(t, version+1)
		eventually(t, "the write succeeds", func() bool { return write() == nil })
		expect(key, version+1)
	}

	// Nor does a load that the Remove has overtaken, or a later Get that shares it.
	old, held := len(writes), p.foreignKey(t, "file "+o.path+"#held ")
	var gets sync.WaitGroup
	defer gets.Wait()
	defer p.page(t, "/release")
	gets.Go(func() { p.page(t, "/get?key="+url.QueryEscape(held)) })
	eventually(t, "the origin was read", func() bool { return p.state(t).Held > 0 })
	o.write(t, old+1)
	eventually(t, "Remove succeeds", func() bool { return owner.Remove(t.Context(), held) == nil })
	failures := p.state(t).Stats.PeerErrors
	gets.Go(func() { expect(held, old+1) })
	eventually(t, "the owner has failed again", func() bool { return p.state(t).Stats.PeerErrors > failures })
}

func TestAGetAfterARemoveSharesNoEarlierLoadThatIsNotCached(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ noCache, loadFails bool }{
		"without a cache": {noCache: true},
		"after an error":  {loadFails: true},
	} {
		t.Run(name, func(t *testing.T) {
			p, owner := startBesideFailingOwner(t, program{NoCache: c.noCache})
			eventually(t, "the process has a lease", func() bool { return p.state(t).View.HasLease })
			o := newOrigin(t)
			if c.loadFails {
				if err := os.Remove(o.path); err != nil {
					t.Fatal(err)
				}
			}
			key := p.foreignKey(t, "file "+o.path+"#held ")
			var gets sync.WaitGroup
			defer gets.Wait()
			defer p.page(t, "/release")
			gets.Go(func() { p.page(t, "/get?key="+url.QueryEscape(key)) })
			eventually(t, "the origin was read", func() bool { return p.state(t).Held > 0 })

			o.write(t, 1)
			eventually(t, "Remove succeeds", func() bool { return owner.Remove(t.Context(), key) == nil })
			failures := p.state(t).Stats.PeerErrors
			gets.Go(func() {
				if got := p.page(t, "/get?key="+url.QueryEscape(key)); got != "1" {
					t.Errorf("got %q after the Remove, want 1", got)
				}
			})
			eventually(t, "the owner has failed again", func() bool { return p.state(t).Stats.PeerErrors > failures })
		})
	}
}

func TestGetsThatShareAFetchCountOnce(t *testing.T) {
	t.Parallel()
	const callers = 20
	p, owner := startPair(t, program{Mount: "default"}, program{Mount: "default"})
	key, before := p.foreignKey(t, "held "), p.state(t).Stats
	var gets sync.WaitGroup
	for range callers {
		gets.Go(func() { p.get(t, key) })
	}
	eventually(t, "all callers wait", func() bool {
		return p.state(t).Stats.Loads == before.Loads+callers && owner.state(t).Held > 0
	})
	p.page(t, "/release")
	owner.page(t, "/release")
	gets.Wait()
	// Those that have joined the first fetch may share a second one.
	if s := p.state(t).Stats; s.PeerLoads == 0 || s.PeerLoads > callers/2 || s.LoadsDeduped != s.PeerLoads+s.LocalLoads {
		t.Errorf("%+v", s)
	}
}
