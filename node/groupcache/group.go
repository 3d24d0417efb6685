package groupcache

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
)

// A Getter loads the value of a key.
type Getter interface {
	// Get loads the value of a key into dest. The value of a key must never change, because it
	// stays cached until it is evicted.
	Get(ctx context.Context, key string, dest Sink) error
}

// GetterFunc adapts a function to the [Getter] interface.
type GetterFunc func(ctx context.Context, key string, dest Sink) error

// Get implements [Getter].
func (f GetterFunc) Get(ctx context.Context, key string, dest Sink) error { return f(ctx, key, dest) }

// Group is a cache namespace with one [Getter], distributed over the processes of a pool. It is
// safe for concurrent use.
type Group struct {
	// Stats holds the group's counters.
	Stats Stats // first, so that it is aligned on 32-bit processors

	name       string
	getter     Getter
	cacheBytes int64
	keeps      bool // values; false if cacheBytes is 0 or negative

	// pool is nil until the pool's node has the group. The next two fields are set before it.
	pool    atomic.Pointer[HTTPPool]
	member  *node.Group // of the pool's node
	backend inner.Backend

	// See fallback.go.
	alone      privateGroup  // loads, and asks nobody
	fetched    privateGroup  // gets values from peers that a PeerPicker names
	checked    *checkedCache // what was loaded in place of another member
	leasedView atomic.Uint64 // the view that noteView has last seen; 0 if there was no lease

	pickerOnce sync.Once
	picker     PeerPicker // set by pickerOnce

	hotHits  atomic.Int64 // so many of Stats.CacheHits were copies of what peers own
	served   atomic.Int64 // so many Gets of peers that the node has answered are in Stats
	forPeers call         // loads for peers that are not in Stats.Loads yet
}

// NewGroup creates a group that caches up to cacheBytes of keys and values in this process. If
// cacheBytes is 0 or negative, nothing is cached. Values fetched over plain HTTP or through a
// custom [PeerPicker] may take an additional eighth, and values that were loaded in place of a
// failing peer another cacheBytes. NewGroup panics if the name is already in use, or if getter is
// nil.
//
// Concurrent Gets of a key share one call of the Getter (singleflight), across all processes of the
// pool.
func NewGroup(name string, cacheBytes int64, getter Getter) *Group {
	if getter == nil {
		panic("groupcache: the Getter of group " + name + " is nil")
	}
	if hook := startHook.Load(); hook != nil {
		startServer.Do(*hook)
	}
	g := &Group{name: name, getter: getter, cacheBytes: cacheBytes, keeps: cacheBytes > 0, checked: new(checkedCache)}
	register(g)
	if hook := groupHook.Load(); hook != nil {
		(*hook)(g)
	}
	return g
}

// pooled returns the group of the pool's node, or nil if there is none.
func (g *Group) pooled() *node.Group {
	if g.pool.Load() == nil {
		return nil
	}
	return g.member
}

// A privateGroup is a group of a node without peers. It is made by its first Get, because a program
// may have thousands of groups and use few of them.
type privateGroup struct {
	once sync.Once
	made atomic.Pointer[node.Group] // set by once
}

var (
	privateNode  = sync.OnceValue(func() *node.Node { return must(node.New(node.Config{})) })
	privateNames atomic.Int64 // numbers the groups of privateNode
)

func (p *privateGroup) get(ctx context.Context, key string, config func() node.GroupConfig) (node.Value, error) {
	p.once.Do(func() {
		name := strconv.FormatInt(privateNames.Add(1), 10)
		p.made.Store(must(privateNode().NewGroup(name, config())))
	})
	return getShared(ctx, p.made.Load(), key)
}

func (g *Group) aloneConfig() node.GroupConfig { return g.config(g.cacheBytes, g.loadAlone) }

func (g *Group) fetchedConfig() node.GroupConfig { return g.config(g.cacheBytes/hotShare, g.fetch) }

// must returns v. An error means that the machine lacks something, such as memory.
func must[T any](v T, err error) T {
	if err != nil {
		panic("groupcache: " + err.Error())
	}
	return v
}

const (
	// hotShare is how much larger the memory for owned keys is than that for others.
	hotShare = 8

	// longTime is for limits that groupcache does not have. It is the longest time that a peer
	// waits for a reply.
	longTime = time.Hour

	maxLoads      = 1 << 20
	maxValueBytes = 1 << 30
)

// config returns a configuration with as few limits as groupcache has.
func (g *Group) config(bytes int64, load node.Loader) node.GroupConfig {
	cfg := node.GroupConfig{
		MaxBytes: max(bytes, 1), IgnoreOverhead: true, Load: load, LoadTimeout: longTime, MaxLoads: maxLoads,
		MaxKeyBytes: node.MaxMaxKeyBytes, MaxValueBytes: maxValueBytes, HotTTL: 365 * 24 * time.Hour,
	}
	if !g.keeps {
		cfg.HotTTL = -1
	}
	inner.Use(&cfg, inner.Options{
		LoadsHere:        true, // a caller asks its own Getter if the owner's fails
		SeesCallerValues: true,
		SharesLoads:      true, // a Sink has copied the bytes

		// As in golang/groupcache, a Get has no timeout. A Getter that hangs would block its key
		// unless it is cancelled.
		Inline: true, DropAfter: node.DefaultLoadTimeout,

		// The program's router or middleware may reject a key each time. A second attempt is for a
		// connection that has broken.
		MaxAttempts: 2,
	})
	return cfg
}

// joinPool has the group ask the peers of a pool. It drops what it holds, because the pool's node
// could not remove that. A group whose name a node refuses stays alone.
func (g *Group) joinPool(p *HTTPPool) {
	cfg := g.config(g.cacheBytes, g.loadAsMember)
	options := inner.OptionsOf(&cfg)
	options.Made = func(b inner.Backend) { g.backend = b }
	options.OnFetch = func(ctx context.Context) { g.callOf(ctx).hasFetched.Store(true) }
	inner.Use(&cfg, options)
	member, err := p.node.NewGroup(g.name, cfg)
	if err != nil {
		return
	}
	g.member = member
	g.pool.Store(p)
	g.alone.purge()
}

// Name returns the group's name.
func (g *Group) Name() string { return g.name }
