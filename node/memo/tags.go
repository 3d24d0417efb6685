package memo

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// TagsGroup is the name of the group that holds the tags.
const TagsGroup = "memo-tags"

// Tags knows which tags have changed. All caches of a node share one. It is safe for concurrent
// use, and ends with its node.
//
// Its group has a random stamp for each tag. A tag that was removed, evicted or lost gets a new
// stamp when it is next read, so an old stamp never returns.
type Tags struct {
	node  *node.Node
	group *node.Group
	store *visibility.Store
	lag   time.Duration

	evictionCheck rate.Sometimes
	evictions     atomic.Uint64 // at the last check
}

// warnEvery limits the lines in the log about one kind of trouble.
const warnEvery = 10 * time.Second

// NewTags makes the tags of a node. Each member that has a Cache needs them. cfg has no Load.
//
// A tag that is lost counts as removed. So set cfg.Replicas to 2, and leave cfg.TTL zero. MaxBytes
// needs room for a tag of each cached key, which takes about 100 bytes more than the key.
//
// If the database answers from replicas, set cfg.OriginLag. What is loaded within that time after a
// removal then counts as removed at its end.
func NewTags(n *node.Node, cfg node.GroupConfig) (*Tags, error) {
	if cfg.Load != nil || cfg.LoadMany != nil || cfg.Gateway != nil {
		return nil, errors.New("memo: tags have no Load, LoadMany or Gateway")
	}
	cfg.LoadMany, cfg.RefreshAhead = newStamps, -1 // a refresh would be a removal
	cfg.HandOverFirst = true                       // a lost tag invalidates each value that depends on it
	cfg.MaxKeyBytes = max(cfg.MaxKeyBytes, maxTagBytes)
	g, err := inner.NewGroup(n, TagsGroup, cfg, inner.Options{Watched: true, Generator: stampGenerator{}})
	if err != nil {
		return nil, fmt.Errorf("memo: %w", err)
	}
	if cfg.TTL > 0 {
		log := n.Logger()
		log.Warn().Str("group", TagsGroup).Dur("ttl_ms", cfg.TTL).
			Msg("the tags have a TTL, and a value is loaded again whenever one of its tags expires: set the TTL on the caches instead")
	}
	return &Tags{
		node: n, group: g.Exported().(*node.Group), store: g.Store(), lag: cfg.OriginLag,
		evictionCheck: rate.Sometimes{Interval: warnEvery},
	}, nil
}

// stampGenerator implements inner.Generator.
type stampGenerator struct{}

func (stampGenerator) Next() []byte { return binary.LittleEndian.AppendUint64(nil, rand.Uint64()) }

func newStamps(_ context.Context, tags []string) (map[string]node.Value, error) {
	stamps := make(map[string]node.Value, len(tags))
	for _, tag := range tags {
		stamps[tag] = node.Value{Data: stampGenerator{}.Next()}
	}
	return stamps, nil
}

// Remove removes the values that have any of the tags in Config.Tags, and all values that were made
// of those, in all caches. It waits and fails like node.Group.Remove. So a removal goes on after
// ctx has ended.
func (t *Tags) Remove(ctx context.Context, tags ...string) error {
	names := make([]string, len(tags))
	for i, tag := range tags {
		names[i] = userTag(tag)
	}
	return t.group.Remove(ctx, names...)
}

// These return the keys of tags in their group. Members of all versions must agree on them.

func userTag(tag string) string       { return shortened("tag " + tag) }
func cacheTag(cache string) string    { return shortened("cache " + cache) }
func keyTag(cache, key string) string { return shortened("key " + cache + "@" + key) }

const maxTagBytes = 128

// shortened replaces the end of a long tag by a hash. Each value that depends on a tag contains it.
func shortened(tag string) string {
	if len(tag) < maxTagBytes {
		return tag
	}
	sum := sha256.Sum256([]byte(tag))
	return tag[:maxTagBytes-2*len(sum)] + hex.EncodeToString(sum[:])
}

// stamp has the key of a tag, and the value that it had before some data were read. An empty value
// is never current.
type stamp = visibility.KeyValue

const stampLength = 8

func appendTags(tags []string, stamps []stamp) []string {
	for _, s := range stamps {
		tags = append(tags, s.Key)
	}
	return tags
}

// read returns the present stamps of some tags, with one request to each owner. A tag is missing
// only if there is an error.
func (t *Tags) read(ctx context.Context, tags []string) (map[string]node.Value, error) {
	if len(tags) == 0 {
		return nil, nil
	}
	stamps, err := t.group.GetMany(ctx, tags)
	if errs, ok := err.(interface{ Unwrap() []error }); ok { // thousands of tags may have the same
		err = fmt.Errorf("memo: read a tag: %w", errs.Unwrap()[0])
	}
	return stamps, err
}

// hasHere reports whether this node's store has a stamp.
func (t *Tags) hasHere(s stamp) bool {
	a, ok := t.store.Lookup(s.Key)
	return ok && string(a.Data) == s.Value
}

// mayEvict reports whether this node's store is so full that it may evict tags.
func (t *Tags) mayEvict() bool { return t.store.Bytes() > t.store.MaxBytes()/2 }

// warnOfEvictions is called when a value is outdated, because that may be the reason.
func (t *Tags) warnOfEvictions() {
	t.evictionCheck.Do(func() {
		s := t.group.Stats()
		if evicted := s.Evictions - t.evictions.Swap(s.Evictions); evicted > 0 {
			log := t.node.Logger()
			log.Warn().Str("group", TagsGroup).Uint64("evicted", evicted).Int64("max_bytes", s.MaxBytes).
				Msg("the tags do not fit, and values whose tags are evicted are loaded again: raise MaxBytes of the tags")
		}
	})
}
