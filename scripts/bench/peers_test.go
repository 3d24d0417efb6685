package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/golang/groupcache"

	"github.com/p2pcache/p2pcache/node"
)

// peer is this process's member of a distributed cache.
type peer interface {
	address() string
	// join makes this peer and the one at the address all that there are.
	join(ctx context.Context, address string) error
	// get returns the length of a value, whose bytes lie there to be read.
	get(ctx context.Context, key string) (int, error)
	getMany(ctx context.Context, keys []string) (int, error)
	owns(key string) bool
	close()
}

type peerConfig struct {
	group      string
	cacheBytes int64 // 0: nothing is kept that need not be
	load       func(key string) ([]byte, error)
	node       node.Config // of p2pcache; newNodePeer adds the addresses
}

// peerKinds are the systems that run within the processes that use them.
var peerKinds = []string{p2pcache, "groupcache"}

func newPeer(kind string, config peerConfig) (peer, error) {
	if kind == p2pcache {
		return newNodePeer(config)
	}
	return newGroupcachePeer(config)
}

var groupsMade atomic.Int64

// uniqueGroup returns a new name: groupcache has each name once in a process.
func uniqueGroup() string { return "group" + strconv.FormatInt(groupsMade.Add(1), 10) }

type nodePeer struct {
	node  *node.Node
	group *node.Group
}

func newNodePeer(config peerConfig) (peer, error) {
	config.node.Gossip = "127.0.0.1:0"
	if config.node.Listener == nil {
		config.node.Listen = "127.0.0.1:0"
	}
	n, err := node.New(config.node)
	if err != nil {
		return nil, err
	}
	g, err := n.NewGroup(config.group, node.GroupConfig{
		MaxBytes: max(config.cacheBytes, 4<<10),
		TTL:      *ttlFlag,
		HotTTL:   -1, // no copies of what the other peer holds
		Load: func(_ context.Context, key string) (node.Value, error) {
			data, err := config.load(key)
			return node.Value{Data: data}, err
		},
	})
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return nodePeer{n, g}, nil
}

func (p nodePeer) address() string { return p.node.Self().GossipAddr }

func (p nodePeer) join(ctx context.Context, address string) error {
	if err := p.node.Join(ctx, address); err != nil {
		return err
	}
	for len(p.node.Members()) != 2 {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d members of 2: %w", len(p.node.Members()), ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
	return nil
}

func (p nodePeer) get(ctx context.Context, key string) (int, error) {
	value, err := getWithoutCopy(ctx, p.group, key)
	return len(value), err
}

func (p nodePeer) getMany(ctx context.Context, keys []string) (int, error) {
	values, err := p.group.GetMany(ctx, keys)
	sum := 0
	for _, v := range values {
		sum += len(v.Data)
	}
	return sum, err
}

func (p nodePeer) set(ctx context.Context, key string, value []byte) error {
	return p.group.Set(ctx, key, node.Value{Data: value})
}

func (p nodePeer) owns(key string) bool {
	return p.node.Owners(p.group.Name(), key, 1)[0].Name == p.node.Self().Name
}

func (p nodePeer) close() { p.node.Close() }

// groupcachePeer is golang/groupcache over its HTTPPool, of which a process can have one.
type groupcachePeer struct {
	*groupcachePool
	group *groupcache.Group
}

type groupcachePool struct {
	url string
	*groupcache.HTTPPool
}

var theGroupcachePool = sync.OnceValues(func() (*groupcachePool, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &groupcachePool{url: "http://" + listener.Addr().String()}
	p.HTTPPool = groupcache.NewHTTPPoolOpts(p.url, &groupcache.HTTPPoolOptions{})
	// Go's default transport keeps only two idle connections, which makes groupcache much slower.
	tuned := &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true}
	p.Transport = func(context.Context) http.RoundTripper { return tuned }
	go http.Serve(listener, p) //nolint:gosec // on loopback, until the process ends
	return p, nil
})

func newGroupcachePeer(config peerConfig) (peer, error) {
	pool, err := theGroupcachePool()
	if err != nil {
		return nil, err
	}
	pool.Set(pool.url)
	getter := func(_ context.Context, key string, dest groupcache.Sink) error {
		data, err := config.load(key)
		if err != nil {
			return err
		}
		return dest.SetBytes(data)
	}
	return groupcachePeer{pool, groupcache.NewGroup(config.group, config.cacheBytes, groupcache.GetterFunc(getter))}, nil
}

func (p groupcachePeer) address() string { return p.url }

func (p groupcachePeer) join(_ context.Context, address string) error {
	p.Set(p.url, address)
	return nil
}

func (p groupcachePeer) get(ctx context.Context, key string) (int, error) {
	var view groupcache.ByteView
	err := p.group.Get(ctx, key, groupcache.ByteViewSink(&view))
	return view.Len(), err
}

// getMany gets the keys one by one, all at once: groupcache has no request for many.
func (p groupcachePeer) getMany(ctx context.Context, keys []string) (int, error) {
	var gets sync.WaitGroup
	var sum atomic.Int64
	errs := make(chan error, len(keys))
	for _, key := range keys {
		gets.Go(func() {
			length, err := p.get(ctx, key)
			if err != nil {
				errs <- err
			}
			sum.Add(int64(length))
		})
	}
	gets.Wait()
	close(errs)
	return int(sum.Load()), <-errs
}

func (p groupcachePeer) owns(key string) bool {
	_, remote := p.PickPeer(key)
	return !remote
}

func (p groupcachePeer) close() {}

// Variables that make this program a server: a peer of a kind, and the address that it joins.
const (
	serveVar = "P2PCACHE_BENCH_SERVE"
	joinVar  = "P2PCACHE_BENCH_JOIN"
)

// securedProgram is the kind of program that serves a peer with a secret.
const securedProgram = "secured"

// blogProgram is the kind of program that is an instance of the blog.
const blogProgram = "blog"

// serve runs a server of a kind until standard input ends.
func serve(kind, join string) error {
	switch kind {
	case appProgram:
		return serveApp()
	case securedProgram:
		return serveSecured(join)
	case handoffProgram:
		return serveHandoffMember()
	case blogProgram:
		return serveBlog()
	}
	return servePeer(kind, peerConfig{group: remoteGroup, load: valueOf}, join)
}

// servePeer is a peer that holds all values. It writes its address once it knows the other peer.
func servePeer(kind string, config peerConfig, join string) error {
	config.cacheBytes = 2 << 30
	p, err := newPeer(kind, config)
	if err != nil {
		return err
	}
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := p.join(ctx, join); err != nil {
		return err
	}
	fmt.Println(p.address())
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
