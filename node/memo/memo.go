package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
)

// MaxTags is the most tags of a value, with those of the values that it was made of.
const MaxTags = 10_000

// ErrTooManyTags means that a value has more than MaxTags. errors.Is finds it on all members.
var ErrTooManyTags = errors.New("memo: too many tags")

// Config says how the values of a Cache are computed, and for how long they are kept.
type Config[K comparable, V any] struct {
	// GroupConfig has no Load, LoadMany or Gateway. Its OriginLag is at most that of the tags,
	// which counts in its place. Besides MaxBytes of encoded values, a node keeps decoded ones
	// whose encodings take up to MaxBytes too.
	node.GroupConfig

	// Load computes a value, or returns node.ErrNotFound. It runs on the key's owner, so the result
	// must depend only on the key, and not on the values of ctx. It must pass ctx to its Gets.
	Load func(ctx context.Context, key K) (V, error)

	// LoadMany computes many values. Keys that are missing from the result are not found. One of
	// Load and LoadMany is required. Each value depends on all Gets of the call. A node.KeyErrors
	// fails single keys, which it names as fmt.Sprint does.
	LoadMany func(ctx context.Context, keys []K) (map[K]V, error)

	// Tags returns what a value depends on, besides its key and the values that its Load gets: see
	// Tags.Remove. Tags are any strings, and are shared by all caches. If nil, there are none.
	Tags func(key K) []string

	// Codec encodes the values. If zero, JSON.
	Codec node.Codec[V]

	// Version is that of K, V and Load. Change it if they change. A node serves only values of its
	// own Version. A removal holds for all versions whose keys have the same values. The fields of
	// a struct count by their names, and a field that is zero counts as missing.
	Version string
}

// Cache caches the results of a function. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	name    string
	cfg     Config[K, V]
	tags    *Tags
	group   *node.Group
	inner   inner.Group
	decoded decoded[K, V]
	aliases aliases

	disagreement atomic.Pointer[disagreement] // the oldest one that may still hold
	warnings     rate.Sometimes
}

// New makes a cache on the node of some tags. Caches with the same name on different nodes are one
// cache. The name has no "@". The node gets a group with that name, or with "name@Version".
//
// K is a string, a number or a bool, or an array of these, or a struct of these whose fields are
// exported. Strings may have any bytes.
func New[K comparable, V any](tags *Tags, name string, cfg Config[K, V]) (*Cache[K, V], error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(tags, name); err != nil {
		return nil, fmt.Errorf("memo: cache %q: %w", name, err)
	}
	c := &Cache[K, V]{name: name, cfg: cfg, tags: tags, warnings: rate.Sometimes{Interval: warnEvery}}
	c.decoded.maxBytes = cfg.MaxBytes
	if cfg.Version != "" {
		name += "@" + cfg.Version
	}
	g, err := inner.NewGroup(tags.node, name, c.groupConfig(), inner.Options{Watched: true, SelfValidating: true})
	if err != nil {
		return nil, fmt.Errorf("memo: %w", err)
	}
	c.group, c.inner = g.Exported().(*node.Group), g
	return c, nil
}

func (cfg Config[K, V]) withDefaults() Config[K, V] {
	if cfg.Codec.Marshal == nil && cfg.Codec.Unmarshal == nil {
		cfg.Codec = node.JSON[V]()
	}
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, node.DefaultMaxBytes)
	cfg.MaxKeyBytes = cmp.Or(cfg.MaxKeyBytes, node.DefaultMaxKeyBytes)
	return cfg
}

func (cfg Config[K, V]) validate(tags *Tags, name string) error {
	switch group := cfg.GroupConfig; {
	case tags == nil:
		return errors.New("the tags are nil: want those of NewTags")
	case name == "" || strings.Contains(name, "@"):
		return errors.New(`want a name without "@"`)
	case group.Load != nil || group.LoadMany != nil || group.Gateway != nil:
		return errors.New("the GroupConfig has a Load, a LoadMany or a Gateway: want only those of the Config")
	case cfg.Load == nil && cfg.LoadMany == nil:
		return errors.New("want a Load or a LoadMany")
	case cfg.Codec.Marshal == nil || cfg.Codec.Unmarshal == nil:
		return errors.New("the Codec lacks a function: want both")
	case cfg.OriginLag > tags.lag:
		return fmt.Errorf("OriginLag is %v, but %v for the tags, which get the removals: set it there", cfg.OriginLag, tags.lag)
	}
	if _, err := keyText(*new(K)); err != nil {
		return fmt.Errorf("keys of this type cannot travel to their owners: %w", err)
	}
	return node.CheckGroup(name, cfg.GroupConfig)
}

func (c *Cache[K, V]) groupConfig() node.GroupConfig {
	cfg := c.cfg.GroupConfig
	if cfg.Load = c.loadOne; c.cfg.LoadMany != nil {
		cfg.LoadMany = c.loadMany
	}
	cfg.OriginLag = 0 // else the deletion of an outdated value would begin a lag
	cfg.MaxKeyBytes = min(cfg.MaxKeyBytes+aliasBytes, node.MaxMaxKeyBytes)
	cfg.Errors = append(slices.Clone(cfg.Errors), ErrTooManyTags)
	return cfg
}

// Remove removes the values of some keys, and all values that were made of them. It waits and fails
// like node.Group.Remove. So a removal goes on after ctx has ended. A key that Get would refuse
// does not keep the others from being removed.
func (c *Cache[K, V]) Remove(ctx context.Context, keys ...K) error {
	var tags []string
	var refused error
	for _, key := range keys {
		if name, err := c.nameOf(key); err != nil {
			refused = err
		} else {
			tags = append(tags, keyTag(c.name, name))
		}
	}
	return cmp.Or(c.tags.group.Remove(ctx, tags...), refused)
}

// Purge is Remove for all keys of the cache. It is one write, and frees no memory.
func (c *Cache[K, V]) Purge(ctx context.Context) error {
	return c.tags.group.Remove(ctx, cacheTag(c.name))
}

// Close frees the cache's memory and its name on this node, like node.Group.Close. Later Gets fail
// with node.ErrClosed. Removals still hold, because other members may have the cache.
func (c *Cache[K, V]) Close() error {
	defer c.decoded.evict(0)
	return c.group.Close()
}
