// Package objects caches values of any size, such as files and the objects of a bucket.
//
// An object is an Info and chunks. Each of them is a key of one node.Group, so the chunks spread
// over all members, and each is loaded once. A chunk's key names the object's version. So a reader
// never gets chunks of two versions, and a new version needs no removal.
//
// # Versions
//
// A client can ask for the current version with "Cache-Control: no-cache" or "max-age=0", or with
// "Pragma: no-cache". The cluster then asks the origin, at most once a second for an object. If the
// origin fails, or is silent for half of the load timeout, the client gets the cached version. If
// the origin refuses the object, the client gets an error: see ErrRefused. An object without a
// validator is dropped and loaded again.
//
// # Replies
//
// Replies have the origin's Content-Type, Content-Encoding, Content-Disposition, ETag,
// Last-Modified, Cache-Control, Expires, Access-Control-Allow-Origin and
// Access-Control-Expose-Headers, and never its cookies. The origin is not told a client's Origin,
// so it must allow a fixed site or "*" without being asked. Age tells how old the Info is, from one
// second on.
//
// An object with "no-store" or "private" is loaded again for each request, also for concurrent
// ones: see SetPrivate. If it is read whole, as it is up to 8 MiB, its chunks stay in memory for up
// to 10 minutes, but no other request gets them.
//
// A download counts as one Get, however many chunks it has. One that fails or is cut is counted and
// logged.
//
// Each reply has "Content-Security-Policy: sandbox" and "nosniff". So a page runs no script, and
// cannot reach the operator's page or the cache's API.
//
// A GET that has both Gocache-Timeout and "Accept: application/octet-stream" is not streamed. It
// gets the bare bytes of an object of up to 8 MiB. node.Client and the commands ask so if a proxy
// is in between.
//
// # Memory
//
// A download holds two chunks, and up to four while it waits for them. All downloads of a member
// share half of its memory for values in transit. A chunk that several of them share counts once.
// What downloads do depends on how much they hold:
//
//   - up to a third of that memory: they read ahead, and write whole chunks.
//   - more than a third: they do not read ahead, and write through a buffer of 32 KiB each.
//   - half: they take turns. One whose client pauses gives its chunk back, and gets it again later.
//     No turn is longer than 2 s.
//
// No download is refused or closed for this memory, however many clients stall. To get a chunk
// again can cost a request to its owner, or to the origin if it was evicted. So for hundreds of
// slow clients, choose smaller chunks. Chunks below 32 KiB do not count.
//
// One download that is larger than the cluster's memory does not evict the objects that are in
// demand.
//
// # Reading in Go
//
// An Object from Open or FS confirms nothing in advance: a read fails with ErrChanged if the origin
// no longer has its version. Its chunks do not count as memory in transit. Config.Query is the
// option "query", and refuses by default. With KeepQuery, Stat and Read take a key apart with
// SplitQuery.
//
// node.Client.Get returns objects of up to 8 MiB, and OpenThrough reads any. A key may have zero
// bytes, but a client that asks for the key of an Info or a chunk gets that part. A request for an
// object with "only-if-cached" always gets the status 504.
//
// # Files
//
//	objects.go  the group
//	parts.go    the keys of an Info and of its chunks, and the format of an Info
//	load.go     how the owner of a part loads it
//	head.go     the first bytes, which come with the Info
//	deliver.go  objects that the origin sends only whole; turn.go has their order
//	confirm.go  when a reply needs the origin's word that its version is current
//	private.go  Infos that readers must not share
//	object.go   the reader
//	memory.go   how downloads share the memory for values in transit
//	gateway.go  what clients outside the cluster get; reply.go has the HTTP reply
//	download.go how a request is counted, and its Cache-Status
//	query.go    what a query in a URL does
//	fs.go       the group as a file system
package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Info describes one version of an object.
type Info struct {
	Size int64 // in bytes

	// Version changes whenever the content does, like an ETag. It has at most MaxVersionBytes. All
	// chunks that one Object returns are of this version. If it is empty, chunks are loaded again
	// after each Stat.
	Version string

	ModTime time.Time
	Header  http.Header // such as Content-Type
}

// Config says where the objects of a group come from. Members may differ in it, but the group
// must hold objects on all members that have it.
type Config struct {
	// GroupConfig must have no Load, LoadMany or Gateway. Its TTL is that of an Info. Chunks do not
	// expire. Each call of Stat or Read is one load. If MaxLoadTime is zero, it is an hour, so that
	// LoadTimeout limits only the silence of a call: see node.Progress. MaxValueBytes does not
	// limit an object.
	node.GroupConfig

	// ChunkBytes is the length of a chunk. If zero, 2 MiB; at most 64 MiB.
	ChunkBytes int

	// Query says what a query in a client's URL does. If zero, it is refused.
	Query Query

	// Stat returns the Info of an object's current version. It returns node.ErrNotFound or
	// fs.ErrNotExist, possibly wrapped, if there is no such object. With ctx, it may call Previous,
	// SetTTL, SetPrivate, HeadBytes, SetHead, Deliver and node.SetStale.
	Stat func(ctx context.Context, key string) (Info, error)

	// Read fills p with the bytes of a version, from an offset on. It returns ErrChanged, possibly
	// wrapped, if the origin no longer has that version.
	Read func(ctx context.Context, key, version string, p []byte, offset int64) error
}

// Defaults and limits of Config and Info.
const (
	DefaultChunkBytes = 2 << 20
	MaxChunkBytes     = 64 << 20
	MaxVersionBytes   = 1 << 10
)

// ErrChanged means that the origin no longer has the version of an Object. The next Open sees that.
var ErrChanged = errors.New("the object has changed")

// ErrRefused means that the origin works, and denies access to an object. Stat and Read return it,
// possibly wrapped. Unlike other errors, it drops the cached Info, so no stale one is served.
var ErrRefused = errors.New("the origin refuses the object")

func (c Config) withDefaults() Config {
	c.ChunkBytes = cmp.Or(c.ChunkBytes, DefaultChunkBytes)
	c.MaxBytes = cmp.Or(c.MaxBytes, node.DefaultMaxBytes)
	c.MaxKeyBytes = cmp.Or(c.MaxKeyBytes, node.DefaultMaxKeyBytes)
	c.MaxLoadTime = cmp.Or(c.MaxLoadTime, time.Hour)
	c.Replicas = cmp.Or(c.Replicas, 1)
	return c
}

func (c Config) validate(name string) error {
	var err error
	switch {
	case c.Stat == nil || c.Read == nil:
		err = errors.New("it needs both Stat and Read")
	case c.Load != nil || c.LoadMany != nil || c.Gateway != nil:
		err = errors.New("it must have no Load, LoadMany or Gateway")
	case c.ChunkBytes < 0 || c.ChunkBytes > MaxChunkBytes:
		err = fmt.Errorf("ChunkBytes is %d: want 1 to %d", c.ChunkBytes, MaxChunkBytes)
	case c.Query.validate() != nil:
		err = c.Query.validate()
	default:
		return node.CheckGroup(name, c.GroupConfig)
	}
	return fmt.Errorf("objects: group %q: config: %w", name, err)
}

// Group is a named set of objects, spread over the cluster's nodes. It is safe for concurrent use.
type Group struct {
	cfg   Config
	node  *node.Node
	parts *node.Group
	made  chan struct{} // closed when parts is set; members may ask for a key before that

	times atomic.Pointer[node.Times] // with TTL as that of an Info
	query atomic.Pointer[Query]

	parked sync.Map // of *download, by the object's key: see park
	turns  turns
}

// NewGroup makes a group of objects on a node. It fails like node.Node.NewGroup. Clients of the
// node get the objects at the group's usual paths, and cannot write them.
func NewGroup(n *node.Node, name string, cfg Config) (_ *Group, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(name); err != nil {
		return nil, err
	}
	g := &Group{cfg: cfg, node: n, made: make(chan struct{})}
	defer close(g.made)
	g.times.Store(new(cfg.Times()))
	g.query.Store(&cfg.Query)
	parts := cfg.GroupConfig
	parts.Load, parts.Gateway, parts.TTL = g.load, g.gateway(), 0
	parts.MaxKeyBytes = min(cfg.MaxKeyBytes+maxSuffix, node.MaxMaxKeyBytes)
	parts.MaxValueBytes = MaxChunkBytes
	parts.Errors = append(slices.Clone(cfg.Errors), ErrChanged, ErrDoesNotFit, ErrRefused)
	if g.parts, err = n.NewGroup(name, parts); err != nil {
		return nil, err
	}
	return g, nil
}

// Parts returns the group that holds the Infos and chunks. Use it for Stats, Purge, RemovePrefix,
// Resize and Close. The keys of an object's parts begin with the object's key.
func (g *Group) Parts() *node.Group {
	<-g.made
	return g.parts
}

// SetTimes is node.Group.SetTimes, with TTL as that of an Info. Do not call the method of Parts,
// whose TTL would make chunks expire.
func (g *Group) SetTimes(t node.Times) error {
	if t.TTL < 0 {
		return fmt.Errorf("objects: group %q: TTL is %v: want no negative duration", g.Parts().Name(), t.TTL)
	}
	ofParts := t
	ofParts.TTL = 0
	if err := g.Parts().SetTimes(ofParts); err != nil {
		return err
	}
	g.times.Store(&t)
	return nil
}

// Open returns the current version of an object. It calls no Read. It fails like node.Group.Get.
// The Object's reads fail after ctx has ended. The caller must close the Object.
func (g *Group) Open(ctx context.Context, key string) (*Object, error) {
	if err := g.checkKey(key); err != nil {
		return nil, err
	}
	if ctx = cmp.Or(ctx, context.Background()); ctx.Value(downloadKey{g}) != nil {
		return open(ctx, g.getPart, key)
	}
	ctx, d := g.beginDownload(ctx, key) // the Object is a download until it is closed
	o, err := open(ctx, g.getPart, key)
	if err != nil {
		d.end(err)
		return nil, err
	}
	o.download = d
	return o, nil
}

// overloadPause is the time before a part is asked for again that a member had no room for.
const overloadPause = 100 * time.Millisecond

// getPart gets an Info or a chunk. It waits out an overload for a chunk, because a reader that
// fails loses all that it has read.
func (g *Group) getPart(ctx context.Context, key string) (node.Value, error) {
	patience := max(g.loadTimeout(), g.cfg.MaxLoadTime)
	for began := time.Now(); ; {
		v, err := g.getNoted(ctx, key)
		if object, isInfo := strings.CutSuffix(key, infoSuffix); isInfo && err == nil {
			v, err = g.unshare(ctx, object, v)
		}
		switch {
		case errors.Is(err, ErrDoesNotFit): // clients are not told the text of an origin's error
			return v, fmt.Errorf("%w: %w", node.ErrTooLarge, ErrDoesNotFit)
		case !errors.Is(err, node.ErrOverloaded) || isInfoKey(key) || time.Since(began) > patience:
			return v, err
		case !task.Sleep(ctx, overloadPause):
			return v, err
		}
	}
}

func (g *Group) loadTimeout() time.Duration {
	return cmp.Or(g.times.Load().LoadTimeout, node.DefaultLoadTimeout)
}

// Remove makes every member forget the objects with all their chunks. An Open that begins after
// Remove has returned nil gets nothing that was loaded before. Each key is a call of
// node.Group.RemovePrefix, which goes to all members, and waits and fails as it says.
func (g *Group) Remove(ctx context.Context, keys ...string) error {
	var errs []error
	for _, key := range keys {
		err := g.checkKey(key)
		if err == nil {
			err = g.Parts().RemovePrefix(ctx, partsPrefix(key))
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (g *Group) checkKey(key string) error {
	return origin.CheckSize("key", len(key), g.cfg.MaxKeyBytes)
}
