// Package objects is a distributed read-through cache for large objects, such as files, videos and
// the contents of an S3 bucket.
//
// An object is split into chunks, which are spread over all members. Each chunk is loaded from the
// origin once, on demand, so a range read fetches only the chunks that it needs, and an object can
// be larger than one member's memory.
//
// Create a [Group] on every member with [NewGroup], and give it two functions. [Config.Stat]
// returns an object's metadata, the [Info], and [Config.Read] reads a byte range. There are four
// ways to read an object:
//
//   - [Group.Open] returns an [Object], which is an [io.ReaderAt] and an [io.ReadSeekCloser].
//   - [Group.FS] presents the group as an [io/fs.FS].
//   - HTTP clients download /_gocache/GROUP/KEY from any member, with support for range requests.
//     [Config.Query] decides how a query string is treated; by default it is rejected.
//   - Go programs outside the cluster use [OpenThrough], or [node.Client.Get] for objects of up to
//     8 MiB.
//
// The [objects guide] covers the built-in file, HTTP and S3 origins of "p2pcache serve".
//
// # Versions and revalidation
//
// The Info is cached for the group's TTL. Chunks are cached under the object's [Info.Version], so a
// reader never gets a mix of two versions, and a new version needs no invalidation. To pick up a
// change before the TTL ends, call [Group.Remove].
//
// An Object from Open or FS does not revalidate its version in advance. A read fails with
// [ErrChanged] if it needs an uncached chunk of a version that the origin has replaced.
//
// An HTTP client can force revalidation with "Cache-Control: no-cache", "Cache-Control: max-age=0"
// or "Pragma: no-cache". The cluster then asks the origin, at most once a second per object. If the
// origin fails, or does not respond within half of the load timeout, the client gets the cached
// version. If the origin denies access, the client gets an error: see [ErrRefused]. An object
// without a version is dropped and reloaded.
//
// # HTTP responses
//
// A response passes on these fields of [Info.Header]: Content-Type, Content-Encoding,
// Content-Disposition, ETag, Last-Modified, Cache-Control, Expires, Access-Control-Allow-Origin and
// Access-Control-Expose-Headers. Cookies are never passed on. Age is the age of the Info, once that
// is a second or more. The client's Origin header is not forwarded, so for CORS the origin must
// allow a fixed site or "*" unconditionally.
//
// Every response has "Content-Security-Policy: sandbox" and "X-Content-Type-Options: nosniff". A
// cached HTML page therefore cannot run scripts, or reach the admin dashboard or the cache's API.
//
// For an object that must not be shared, such as one marked "no-store" or "private", Stat calls
// [SetPrivate], and [SetTTL] with a negative TTL. The object is then loaded separately for every
// request, even concurrent ones. If it is stored with [Deliver], as the built-in HTTP origin does
// up to 8 MiB, its chunks stay in memory for up to 10 minutes, but no other request can read them.
//
// A GET with both Gocache-Timeout and "Accept: application/octet-stream" is not streamed: it
// returns the plain bytes of an object of up to 8 MiB. [node.Client] and the command-line tools
// send such requests when they connect through a proxy. A request for an object with
// "only-if-cached" always gets status 504.
//
// In the statistics, a download counts as one Get, however many chunks it has. Failed and
// interrupted downloads are counted and logged.
//
// # Memory
//
// An HTTP download holds two chunks, and up to four while it is waiting for them. Together, the
// downloads of a member may use half of its memory for values in transit. A chunk that several
// downloads share counts once. Chunks below 32 KiB do not count, nor do those of an Object from
// Open or FS. Downloads adapt to how much of that memory they use:
//
//   - Up to a third: they read ahead, and write whole chunks.
//   - More than a third: they stop reading ahead, and each writes through a 32 KiB buffer.
//   - Half: they take turns of at most 2 s. A download whose client stalls releases its chunk, and
//     fetches it again later.
//
// No download is rejected or closed for lack of this memory, however many clients stall. But
// fetching a chunk again can cost a request to its owner, or to the origin if it was evicted, so
// choose a smaller [Config.ChunkBytes] if you expect hundreds of slow clients.
//
// The cache is scan-resistant: one download that is larger than the cluster's memory does not evict
// popular objects.
//
// [objects guide]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/objects.md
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
	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// An object is an Info and chunks, each of which is a key of one node.Group. A chunk's key names
// the object's version.
//
// Files:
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

// Info is the metadata of one version of an object.
type Info struct {
	Size int64 // in bytes

	// Version identifies the content, like an ETag, and must change whenever the content does. Its
	// length is at most MaxVersionBytes. All chunks that one Object returns belong to this version.
	// If empty, the chunks are reloaded after each Stat.
	Version string

	ModTime time.Time
	Header  http.Header // HTTP response fields, such as Content-Type
}

// Config defines the origin and the options of a [Group]. Stat and Read are required. Members may
// use different settings, but a group of this name must be an object group on every member that has
// it.
type Config struct {
	// GroupConfig sets the options of the underlying group. Its Load, LoadMany and Gateway must be
	// nil. TTL applies to the Info; chunks do not expire. Each call of Stat or Read counts as one
	// load. MaxLoadTime defaults to an hour, so that LoadTimeout acts as an idle timeout: see
	// node.Progress. MaxValueBytes does not limit the size of an object.
	node.GroupConfig

	// ChunkBytes is the chunk size in bytes, at most 64 MiB. If zero, 2 MiB. Members may differ in
	// it: an object has the chunk size of the member that loaded its Info.
	ChunkBytes int

	// Query decides how a query string in a client's URL is treated. If zero, such requests are
	// rejected.
	Query Query

	// Stat returns the Info of an object's current version. If the object does not exist, it
	// returns node.ErrNotFound or fs.ErrNotExist, possibly wrapped. It may pass ctx to Previous,
	// SetTTL, SetPrivate, HeadBytes, SetHead, Deliver and node.SetStale.
	Stat func(ctx context.Context, key string) (Info, error)

	// Read fills p with the bytes of the given version, starting at offset. If the origin no longer
	// has that version, it returns ErrChanged, possibly wrapped.
	Read func(ctx context.Context, key, version string, p []byte, offset int64) error
}

// Defaults and limits for [Config] and [Info].
const (
	DefaultChunkBytes = 2 << 20
	MaxChunkBytes     = 64 << 20
	MaxVersionBytes   = 1 << 10
)

// ErrChanged means that the origin no longer has the version that an [Object] is reading. Open the
// object again to get the new version.
var ErrChanged = cause.Sentinel("the object has changed")

// ErrRefused means that the origin is available but denies access to an object, as with HTTP status
// 403. Stat and Read return it, possibly wrapped. Unlike other errors, it drops the cached [Info],
// so the object is not served stale.
var ErrRefused = cause.Sentinel("the origin refuses the object")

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
		err = errors.New("both Stat and Read are required")
	case c.Load != nil || c.LoadMany != nil || c.Gateway != nil:
		err = errors.New("the fields Load, LoadMany and Gateway must be nil")
	case c.ChunkBytes < 0 || c.ChunkBytes > MaxChunkBytes:
		err = fmt.Errorf("ChunkBytes must be between 1 and %d, got %d", MaxChunkBytes, c.ChunkBytes)
	case c.Query.validate() != nil:
		err = c.Query.validate()
	default:
		return node.CheckGroup(name, c.GroupConfig)
	}
	return fmt.Errorf("objects: group %q: config: %w", name, err)
}

// Group is a named set of objects that is distributed over the members of a cluster. It is safe for
// concurrent use.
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

// NewGroup creates an object group on a node. It fails like [node.Node.NewGroup]. The node's
// clients can read the objects at the group's usual paths, but cannot write them.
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
	options := inner.OptionsOf(&parts)
	options.Subject = pathOf
	options.Denial = ErrRefused
	options.SharesLoads = true
	options.OwnWrites = true
	inner.Use(&parts, options)
	if g.parts, err = n.NewGroup(name, parts); err != nil {
		return nil, err
	}
	return g, nil
}

// Parts returns the underlying group, which stores the Infos and chunks. Use it for Stats, Purge,
// RemovePrefix, Resize and Close. The keys of an object's Info and chunks begin with the object's
// key.
func (g *Group) Parts() *node.Group {
	<-g.made
	return g.parts
}

// SetTimes is like [node.Group.SetTimes], but applies the TTL only to Infos. Do not call SetTimes
// on [Group.Parts], because its TTL would make chunks expire.
func (g *Group) SetTimes(t node.Times) error {
	if t.TTL < 0 {
		return fmt.Errorf("objects: group %q: TTL must not be negative, got %v", g.Parts().Name(), t.TTL)
	}
	ofParts := t
	ofParts.TTL = 0
	if err := g.Parts().SetTimes(ofParts); err != nil {
		return err
	}
	g.times.Store(&t)
	return nil
}

// Open opens an object for reading. It uses the cached [Info] or calls Stat, but does not call
// Read. It fails like [node.Group.Get]. Once ctx is done, reads from the Object fail. The caller
// must close the Object.
func (g *Group) Open(ctx context.Context, key string) (*Object, error) {
	if ctx = cmp.Or(ctx, context.Background()); ctx.Value(downloadKey{g}) != nil {
		return g.checkAndOpen(ctx, key)
	}
	ctx, d := g.beginDownload(ctx, key) // the Object is a download until it is closed
	o, err := g.checkAndOpen(ctx, key)
	if err != nil {
		d.end(err)
		return nil, err
	}
	o.download = d
	return o, nil
}

func (g *Group) checkAndOpen(ctx context.Context, key string) (*Object, error) {
	if err := g.checkKey(key); err != nil {
		return nil, err
	}
	return open(ctx, g.getPart, key)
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

// Remove invalidates the objects, including all their chunks, on every member. An Open that begins
// after Remove has returned nil gets nothing that was loaded before. Each key costs one call of
// [node.Group.RemovePrefix], which contacts all members and defines how Remove waits and fails.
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
