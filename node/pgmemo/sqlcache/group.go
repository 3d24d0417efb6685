package sqlcache

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
)

// Operators know the cache as a group of the node, which they purge, resize and monitor. That group
// is a memohook.Aside whose only value is the stamp of its purges. A hit checks the stamp, mostly
// in the near cache. If the cluster does not answer, hits continue without that.

const (
	purgeKey = "purge"

	// groupPause is the time between the checks in the background.
	groupPause = time.Second
)

// group is safe for concurrent use.
type group struct {
	cache *Cache
	aside memohook.Aside
	own   *node.Group // of aside
	tags  *node.Group

	isUnknown atomic.Bool // the last check has failed

	// The latencies of the misses. The buckets are those of the node's histograms.
	bounds    []time.Duration
	loads     []atomic.Uint64 // one more than bounds
	loadsTook atomic.Int64
}

func (g *group) open(ctx context.Context, c *Cache, tags *memo.Tags) (err error) {
	g.cache, g.bounds = c, nil // an earlier attempt may have failed
	g.aside, err = memohook.NewAside(tags, memohook.AsideConfig{
		Name: groupName(c.cfg), MaxBytes: c.cfg.MaxBytes, Timeout: c.cfg.LookupTimeout,
	})
	if err != nil {
		return err
	}
	g.own, _ = c.node.Group(groupName(c.cfg))
	g.tags, _ = c.node.Group(memo.TagsGroup)
	if g.own == nil || g.tags == nil {
		return errors.Join(node.ErrClosed, g.aside.Close())
	}
	for _, bucket := range g.own.Stats().OriginLoadSeconds.Buckets {
		g.bounds = append(g.bounds, bucket.UpTo)
	}
	g.loads = make([]atomic.Uint64, len(g.bounds)+1)
	g.check(ctx)
	return nil
}

// run follows the group's size, and its purges while there are no hits.
func (g *group) run() {
	for g.cache.sleep(groupPause) {
		g.cache.results.Resize(g.own.Stats().MaxBytes)
		g.check(g.cache.life)
	}
}

// wasPurged is called for each hit. If it returns true, all results have been dropped.
func (g *group) wasPurged(ctx context.Context) bool {
	return !g.isUnknown.Load() && g.check(ctx)
}

func (g *group) check(ctx context.Context) (wasPurged bool) {
	if hook.Of(g.cache.node).LackedQuorum(time.Now()) { // each read would give another stamp
		return false
	}
	if patience := patienceOf(ctx, g.cache.cfg.LookupTimeout); patience < g.cache.cfg.LookupTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	stamp, err := g.readStamp(ctx)
	g.isUnknown.Store(err != nil)
	return err == nil && g.cache.results.SetPurge(stamp)
}

// readStamp returns the stamp of the tag that a purge invalidates. It is the same on all members.
// If ctx is that of a loader, its value depends on that tag.
func (g *group) readStamp(ctx context.Context) (string, error) {
	stamp, err := g.aside.Get(ctx, purgeKey)
	if !errors.Is(err, node.ErrNotFound) {
		return stamp, err
	}
	return g.aside.Load(ctx, purgeKey, func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, g.cache.cfg.LookupTimeout)
		defer cancel()
		value, err := g.tags.Get(ctx, "cache "+g.own.Name())
		return value.String(), err
	})
}

// inLoad calls f with the context of a loader whose value is not cached.
func (g *group) inLoad(ctx context.Context, f func(context.Context)) {
	_, _ = g.aside.Load(ctx, "", func(ctx context.Context) (string, error) {
		f(ctx)
		return "", errFailed
	})
}

func (g *group) countLoad(took time.Duration) {
	bucket, _ := slices.BinarySearch(g.bounds, took)
	g.loads[bucket].Add(1)
	g.loadsTook.Add(int64(took))
}

// addStats puts the results in place of the group's own value.
func (g *group) addStats(to *node.Stats, counts hook.SQLCounts) {
	i := slices.IndexFunc(to.Groups, func(s node.GroupStats) bool { return s.Name == g.own.Name() })
	if i < 0 {
		return
	}
	loads := node.Histogram{Sum: time.Duration(g.loadsTook.Load())}
	for bucket, bound := range g.bounds {
		loads.Count += g.loads[bucket].Load()
		loads.Buckets = append(loads.Buckets, node.Bucket{UpTo: bound, Count: loads.Count})
	}
	loads.Count += g.loads[len(g.bounds)].Load()

	s := &to.Groups[i]
	s.Gets[node.SourceLocal], s.Gets[node.SourceOrigin] = counts.Hits, counts.Misses+counts.Passed
	s.OriginLoads, s.OriginLoadSeconds, s.GetSeconds[node.SourceOrigin] = loads.Count, loads, loads
	own, received := g.cache.results.Usage()
	s.Owned = node.Holding{Entries: own.Entries, Bytes: own.Bytes}
	s.Hot = node.Holding{Entries: received.Entries, Bytes: received.Bytes}
	s.Evictions = own.Evictions + received.Evictions
}
