package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
)

// MaxTags is the most tags of a value, with those of the values that it was made of. A key with
// MarshalText may have two tags, so a value with such keys may have twice as many.
const MaxTags = 10_000

// [errors.Is] finds these errors on all members.
var (
	// ErrTooManyTags means that a value has more than [MaxTags] tags.
	ErrTooManyTags = errors.New("memo: too many tags")

	// ErrLossyCodec means that a value would not survive its codec: see [Config.Strict].
	ErrLossyCodec = errors.New("memo: the codec changes the value")
)

// Config says how the values of a [Cache] are computed, and for how long they are kept.
type Config[K comparable, V any] struct {
	// GroupConfig has no Load, LoadMany or Gateway. Its OriginLag is at most that of the tags,
	// which counts in its place. Besides MaxBytes of encoded values, a node keeps decoded ones that
	// take up to MaxBytes of heap.
	node.GroupConfig

	// Load computes a value, or returns node.ErrNotFound. It runs on the key's owner, so the result
	// must depend only on the key, and not on the values of ctx. If ctx may carry a transaction,
	// call Tags.SetBypass. Load must pass ctx to its Gets.
	Load func(ctx context.Context, key K) (V, error)

	// LoadMany computes many values. Keys that are missing from the result are not found. One of
	// Load and LoadMany is required. A node.KeyErrors fails single keys, which it names as
	// fmt.Sprint does.
	//
	// Each value depends on all Gets of the call. So once a call has had more than 64 dependencies,
	// later ones get at most 32 keys, and a call that was much too large is repeated in such parts.
	LoadMany func(ctx context.Context, keys []K) (map[K]V, error)

	// Tags returns what a value depends on, besides its key and the values that its Load gets: see
	// Tags.Remove. Tags are any strings, and are shared by all caches. If nil, there are none.
	Tags func(key K) []string

	// Codec encodes the values. If zero, JSON.
	Codec node.Codec[V]

	// Strict fails a load with ErrLossyCodec if its value would not survive the Codec, as an
	// unexported field or an int in an interface does not survive JSON. It decodes each value once
	// more to check that. If false, the node logs one warning for each such field, and checks as
	// many values as it can in a hundredth of one CPU.
	//
	// Nil and empty slices and maps count as equal, and so do forms of a json.RawMessage that
	// differ in white space or escapes. A struct with unexported fields is compared by its method
	// Equal or Cmp, if it has one. So a time may lose the name of its zone.
	Strict bool

	// Size returns the heap bytes of a decoded value. If nil, they are estimated by reflection.
	Size func(V) int64

	// Version is that of Load. Change it if Load computes something else for the same key. A node
	// serves only values of its own Version. A change of the fields or struct tags of K or V needs
	// none, unless it is hidden behind an interface or in a custom encoding.
	//
	// An invalidation holds for all versions whose keys have the same values. The fields of a
	// struct count by their names, and a field that is zero counts as missing.
	Version string
}

// Cache caches the results of a function. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	name  string
	cfg   Config[K, V]
	tags  *Tags
	group *node.Group
	inner inner.Group
	store *visibility.Store

	keys    keyTexts[K]
	shape   uint32 // of K and V
	sizer   introspect.Sizer[V]
	checker codecChecker[V]
	decoded decoded[K, V]
	aliases aliases

	sawForeignLoad task.Moment                  // a member with another type has loaded a value
	disagreement   atomic.Pointer[disagreement] // the oldest one that may still hold
	warnings       rate.Sometimes
}

// New makes a cache on the node of some tags. Caches with the same name on different nodes are one
// cache. The name has no "@". The node gets a group with that name, or with "name@Version".
//
// K is a string, a number, a bool, or a type with MarshalText and UnmarshalText, such as a UUID,
// [time.Time] or [net/netip.Addr]. It may also be an array of these, or a struct of these whose
// fields are exported. Strings may have any bytes. A time keeps its zone, and its invalidation
// holds for the same instant in all zones.
func New[K comparable, V any](tags *Tags, name string, cfg Config[K, V]) (*Cache[K, V], error) {
	cfg = cfg.withDefaults()
	keys, err := newKeyTexts[K]()
	if err := cmp.Or(cfg.validate(tags, name), err); err != nil {
		return nil, fmt.Errorf("memo: cache %q: %w", name, err)
	}
	c := &Cache[K, V]{
		name: name, cfg: cfg, tags: tags, keys: keys, warnings: rate.Sometimes{Interval: warnEvery},
		shape: introspect.Fingerprint(reflect.TypeFor[map[K]V]()), sizer: introspect.NewSizer[V](),
	}
	if cfg.Version != "" {
		name += "@" + cfg.Version
	}
	options := inner.Options{
		Made: c.attach, BeforeRemoval: c.removeByText,
		Watched: true, SelfValidating: true, ExactTTLs: true, CountsOwnGets: true,
	}
	if err := inner.NewGroup(tags.node, name, c.groupConfig(), options); err != nil {
		return nil, fmt.Errorf("memo: %w", err)
	}
	tags.users.stores.Store(c.store, nil)
	return c, nil
}

func (c *Cache[K, V]) attach(g inner.Group) {
	c.group, c.inner, c.store = g.Exported().(*node.Group), g, g.Store()
	c.decoded.maxBytes = c.store.MaxBytes
}

func (cfg Config[K, V]) withDefaults() Config[K, V] {
	if cfg.Codec.Marshal == nil && cfg.Codec.Unmarshal == nil {
		cfg.Codec = node.JSON[V]()
	}
	cfg.MaxLoads = cmp.Or(cfg.MaxLoads, node.DefaultMaxLoads)
	cfg.MaxLoadKeys = cmp.Or(cfg.MaxLoadKeys, node.DefaultMaxLoadKeys)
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
	return node.CheckGroup(name, cfg.GroupConfig)
}

func (c *Cache[K, V]) groupConfig() node.GroupConfig {
	cfg := c.cfg.GroupConfig
	cfg.Load = c.loadOne
	if c.cfg.LoadMany != nil {
		cfg.LoadMany = c.loadMany
	}
	cfg.OriginLag = 0 // else the deletion of an outdated value would begin a lag
	cfg.MaxKeyBytes = min(cfg.MaxKeyBytes+aliasBytes, node.MaxMaxKeyBytes)
	cfg.Errors = append(slices.Clone(cfg.Errors), ErrTooManyTags, ErrLossyCodec, ErrUntracked, ErrBehind, errKey)
	return cfg
}

// Remove invalidates the values of some keys, and all values that were made of them. Call it after
// the change of the data is committed. It waits and fails like [node.Group.Remove], so it is
// retried in the background after ctx has ended. A key that Get would refuse does not keep the
// others from being removed.
//
// More than 50,000 keys are invalidated by up to eight prefixes of their texts. That also
// invalidates other keys of the cache, and may invalidate all.
func (c *Cache[K, V]) Remove(ctx context.Context, keys ...K) error {
	tags := make([]string, 0, len(keys))
	var refused error
	for _, key := range keys {
		name, err := c.nameOf(key)
		if err != nil {
			refused = err
			continue
		}
		tags = append(tags, keyTag(c.name, name))
		if c.keys.needsText {
			tags = c.appendTextTag(tags, key, name)
		}
	}
	return cmp.Or(c.tags.remove(ctx, tags), refused)
}

// appendTextTag appends the tag of a key's readable text, if that differs from its name.
func (c *Cache[K, V]) appendTextTag(tags []string, key K, name string) []string {
	if text, ok := c.keys.readable(key); ok && text != name {
		return append(tags, keyTag(c.name, text))
	}
	return tags
}

// removeByText implements inner.Options.BeforeRemoval. Without it, a removal from the group, such
// as by "p2pcache rm", would leave the values that were made of a key.
func (c *Cache[K, V]) removeByText(ctx context.Context, texts []string, isPrefix bool) error {
	switch {
	case isPrefix && texts[0] == "":
		return c.Purge(ctx)
	case isPrefix:
		prefix := keyTagPrefix(c.name) + texts[0]
		return c.tags.group.RemovePrefix(ctx, prefix[:min(len(prefix), maxTagBytes)])
	}
	var tags []string
	for _, text := range texts {
		tags = append(tags, keyTag(c.name, text))
		if key, ok := c.keys.parseTyped(text); ok {
			name, _ := c.keys.name(key) // the tag of an empty name is harmless
			tags = c.appendTextTag(append(tags, keyTag(c.name, name)), key, name)
		}
	}
	slices.Sort(tags)
	return c.tags.remove(ctx, slices.Compact(tags))
}

// Purge is Remove for all keys of the cache. It is one write, and frees no memory.
func (c *Cache[K, V]) Purge(ctx context.Context) error {
	return c.tags.group.Remove(ctx, cacheTag(c.name))
}

// Close frees the cache's memory and its name on this node, like node.Group.Close. Later Gets fail
// with node.ErrClosed. Removals still hold, because other members may have the cache.
func (c *Cache[K, V]) Close() error {
	defer c.decoded.evict(0)
	c.tags.users.stores.Delete(c.store)
	return c.group.Close()
}
