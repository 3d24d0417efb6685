package memo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/invalidation"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// TagsGroup is the name of the group that stores the tags. Clients outside the cluster invalidate
// values by removing keys from it, as the package documentation describes.
const TagsGroup = "memo-tags"

// Tags tracks invalidations for all caches of a node. Create one per node with [NewTags], and pass
// it to [New]. It is safe for concurrent use, and is closed with its node.
type Tags struct {
	asideHolder //nolint:unused // read through memohook.NewAside

	node  *node.Node
	group *node.Group
	inner inner.Backend
	store *visibility.Store
	lag   time.Duration

	bypass    atomic.Pointer[func(context.Context) bool]
	deadlines deadlines
	users     *users // a pointer, because the released API has a comparable Tags
	sweeps    sweeps

	evictionCheck rate.Sometimes
	evictions     atomic.Uint64 // at the last check
}

// warnEvery limits the lines in the log about one kind of trouble.
const warnEvery = 10 * time.Second

// NewTags creates the [Tags] of a node. Every member that has a [Cache] must call it once. cfg
// configures the group [TagsGroup]; its Load, LoadMany and Gateway must be nil.
//
// A tag that is evicted, expires or is lost in a crash counts as invalidated, which causes reloads
// but never a stale read. To avoid the reloads, set cfg.Replicas to 2 and leave cfg.TTL zero.
// cfg.MaxBytes must hold one tag per cached key, at about 100 bytes plus the length of the key.
// Once the tags use half of MaxBytes, those that no cached value has are dropped.
//
// If loaders query read replicas of the database, set cfg.OriginLag to the maximum replication lag.
// A value that is loaded within that time after an invalidation is invalidated again when the time
// is up.
func NewTags(n *node.Node, cfg node.GroupConfig) (*Tags, error) {
	if cfg.Load != nil || cfg.LoadMany != nil || cfg.Gateway != nil {
		return nil, errors.New("memo: NewTags: Load, LoadMany and Gateway must be nil")
	}
	t := &Tags{node: n, lag: cfg.OriginLag, users: new(users), evictionCheck: rate.Sometimes{Interval: warnEvery}}
	memohook.Attach(t, asideFactory{t})
	cfg.LoadMany = t.loadStamps
	cfg.RefreshAhead = -1    // a refresh would be an invalidation
	cfg.HandOverFirst = true // a lost tag invalidates each value that depends on it
	cfg.MaxKeyBytes = max(cfg.MaxKeyBytes, maxClientTagBytes)
	options := inner.Options{Made: t.attach, Watched: true, Generator: stampGenerator{t}, BeforeRemoval: t.removeStored}
	options.LoadsHere = true // the Loader has no origin, and answers questions about this member
	options.SharesLoads = true
	options.Hidden = inner.Hidden{Gets: true, Keys: true}
	inner.Use(&cfg, options)
	if _, err := n.NewGroup(TagsGroup, cfg); err != nil {
		return nil, fmt.Errorf("memo: %w", err)
	}
	if cfg.TTL > 0 {
		log := n.Logger()
		log.Warn().Str("group", TagsGroup).Dur("ttl_ms", cfg.TTL).
			Msg("the tags group has a TTL, so values are reloaded whenever one of their tags expires; set the TTL on the caches instead")
	}
	return t, nil
}

func (t *Tags) attach(g inner.Backend) {
	t.group, t.inner, t.store = g.Exported().(*node.Group), g, g.Store()
}

// A stamp is random, except for this bit of its first byte. It is set if the stamp follows an
// invalidation, and only serves the statistics: it is clear once a removal is forgotten.
const afterInvalidation = 1

func newStamp(bit uint64) []byte {
	return binary.LittleEndian.AppendUint64(nil, rand.Uint64()&^afterInvalidation|bit)
}

// stampGenerator implements inner.Generator.
type stampGenerator struct{ *Tags }

func (t stampGenerator) First(tag string) []byte {
	if strings.HasPrefix(tag, usesPrefix) {
		return nil
	}
	return t.firstStamp(tag)
}

func (stampGenerator) Next() []byte { return newStamp(afterInvalidation) }

// loadStamps is the group's LoadMany.
func (t *Tags) loadStamps(_ context.Context, tags []string) (map[string]node.Value, error) {
	stamps := make(map[string]node.Value, len(tags))
	for _, tag := range tags {
		if member, isQuestion := cutUsesKey(tag); isQuestion {
			stamps[tag] = node.Value{Data: t.users.answer(t.store, member), TTL: -1}
		} else {
			stamps[tag] = node.Value{Data: t.firstStamp(tag)}
		}
	}
	return stamps, nil
}

// firstStamp returns a stamp for a tag that has none.
func (t *Tags) firstStamp(tag string) []byte {
	t.noteNewTag(tag)
	if t.lag > 0 || t.store.KeyState.Prefixes.HasInvalidated(tag, 0) { // these removals leave no stamp
		return newStamp(afterInvalidation)
	}
	return newStamp(0)
}

// Remove invalidates, in all caches and on all members, the values that got any of the tags from
// [Config.Tags] or [Depend], and every value that was built from those. Call it after the change to
// the data is committed.
//
// Remove waits and fails like [node.Group.Remove]: ctx limits only how long the caller waits, and
// an unfinished invalidation is retried in the background.
//
// A call with more than 50,000 tags invalidates up to eight tag prefixes instead, which also
// invalidates other tags with those prefixes.
func (t *Tags) Remove(ctx context.Context, tags ...string) error {
	names := make([]string, len(tags))
	for i, tag := range tags {
		names[i] = userTag(tag)
	}
	return t.remove(ctx, names)
}

const (
	// maxSingleRemovals bounds the writes of one call. Each costs a request to a replica, so this
	// many take a few seconds.
	maxSingleRemovals = 50_000

	// maxPrefixes bounds the writes that replace more. Each goes to all members.
	maxPrefixes = 8
)

// remove removes tags that are named as values store them.
func (t *Tags) remove(ctx context.Context, names []string) (err error) {
	ctx = context.WithValue(ctx, storedNamesKey{}, true)
	if len(names) <= maxSingleRemovals {
		return t.group.Remove(ctx, names...)
	}
	for _, prefix := range invalidation.Cover(names, maxPrefixes) {
		if prefix == "" { // the tags have nothing in common
			return t.group.Purge(ctx)
		}
		err = cmp.Or(err, t.group.RemovePrefix(ctx, prefix))
	}
	return err
}

// storedNamesKey is a context key. It marks a removal that needs no translation by removeStored.
type storedNamesKey struct{}

// removeStored implements inner.Options.BeforeRemoval. Clients know long tags only as they were
// before they were shortened, and UUIDs only by their text.
func (t *Tags) removeStored(ctx context.Context, tags []string, isPrefix bool) error {
	if isPrefix {
		return t.removeStoredPrefix(ctx, tags[0])
	}
	if ctx.Value(storedNamesKey{}) != nil {
		return nil
	}
	var stored []string
	for _, tag := range tags {
		if len(tag) >= maxTagBytes && !isShortened(tag) {
			stored = append(stored, shortened(tag))
		}
		if translated, isUUID := uuidTag(tag); isUUID {
			stored = append(stored, translated)
		}
	}
	if len(stored) == 0 {
		return nil
	}
	return t.group.Remove(ctx, stored...)
}

func (t *Tags) removeStoredPrefix(ctx context.Context, prefix string) (err error) {
	if len(prefix) > keptTagBytes {
		err = t.group.RemovePrefix(ctx, prefix[:keptTagBytes])
	}
	if translated, mayBeUUID := uuidTagPrefix(prefix); mayBeUUID && ctx.Value(storedNamesKey{}) == nil {
		err = cmp.Or(err, t.group.RemovePrefix(ctx, translated))
	}
	return err
}

// These return the keys of tags in their group. Members of all versions must agree on them.

func userTag(tag string) string       { return shortened(userTagPrefix + tag) }
func cacheTag(cache string) string    { return shortened("cache " + cache) }
func keyTag(cache, key string) string { return shortened(keyTagPrefix(cache) + key) }

func keyTagPrefix(cache string) string { return "key " + cache + "@" }

// cutKeyTag returns the parts of a key's tag. The key is empty for any other tag.
func cutKeyTag(tag string) (cache, key string) {
	if rest, isKeyTag := strings.CutPrefix(tag, "key "); isKeyTag {
		cache, key, _ = strings.Cut(rest, "@")
	}
	return cache, key
}

const (
	userTagPrefix = "tag "

	maxTagBytes  = 128
	keptTagBytes = maxTagBytes - 2*sha256.Size // of a tag that is shortened

	// maxClientTagBytes has room for the name of a cache, and for a key of the default length.
	maxClientTagBytes = node.DefaultMaxKeyBytes + 512
)

// shortened replaces the end of a long tag by a hash. Each value that depends on a tag contains it.
func shortened(tag string) string {
	if len(tag) < maxTagBytes {
		return tag
	}
	sum := sha256.Sum256([]byte(tag))
	return tag[:keptTagBytes] + hex.EncodeToString(sum[:])
}

func isShortened(tag string) bool {
	return len(tag) == maxTagBytes && strings.Trim(tag[keptTagBytes:], "0123456789abcdef") == ""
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

// reading is the present stamp of a tag.
type reading struct {
	stamp   string
	version uint64
	isKnown bool
	isNew   bool // the tag had none before this read

	// isUnstored says that no owner could act on the tag. The stamp is never current, and the next
	// read makes another one.
	isUnstored bool
}

// followsInvalidation reports whether a stamp has replaced one that was removed, and not lost.
func followsInvalidation(stamp string) bool { return stamp == "" || stamp[0]&afterInvalidation != 0 }

// readings has the present stamps of some tags.
type readings struct {
	tags []string // sorted, without duplicates
	now  []reading
	err  error // why some of them are not known
}

// of returns false for a tag that could not be read.
func (r *readings) of(tag string) (_ reading, known bool) {
	i, ok := slices.BinarySearch(r.tags, tag)
	if !ok {
		return reading{}, false
	}
	return r.now[i], r.now[i].isKnown
}

func (r *readings) hasUnstored() bool {
	return slices.ContainsFunc(r.now, func(is reading) bool { return is.isUnstored })
}

// read returns the present stamps of some tags, with one request to each owner. It reorders tags.
func (t *Tags) read(ctx context.Context, tags []string) readings {
	return t.readDeferring(ctx, tags, "")
}

// readDeferring is like read. But if this member makes the first stamp of a tag that begins with
// prefix, the replicas get that only when it is read again. An empty prefix means no tag.
func (t *Tags) readDeferring(ctx context.Context, tags []string, prefix string) (r readings) {
	if len(tags) == 0 {
		return r
	}
	slices.Sort(tags)
	r.tags = slices.Compact(tags)
	r.now = make([]reading, len(r.tags))
	var missing []string
	var v visibility.Verdict
	t.store.ReadManyChecked(r.tags, &v, func(i int, isHeld bool) {
		tag := r.tags[i]
		mayDefer := prefix != "" && strings.HasPrefix(tag, prefix)
		if isHeld && v.IsPlainHit() {
			t.store.Meter.CountHit(v.From, tag)
			r.now[i] = reading{stamp: string(v.Entry.Value), version: v.Entry.Version, isKnown: true}
		} else if a, ok := t.inner.Generate(tag, mayDefer); ok {
			r.now[i] = reading{stamp: string(a.Data), version: a.Version, isKnown: true, isNew: true}
		} else {
			missing = append(missing, tag)
		}
	})
	if len(missing) > 0 {
		r.err = t.fetch(ctx, missing, r)
	}
	return r
}

// fetch fills in the readings of the tags that this member lacks, and returns the first error.
func (t *Tags) fetch(ctx context.Context, missing []string, into readings) (err error) {
	if t.store.Authority.LacksQuorum() {
		t.inventStamps(missing, into)
		return nil
	}
	t.inner.ReadMany(ctx, time.Time{}, missing, func(n int, r *keystate.Outcome) {
		i, _ := slices.BinarySearch(into.tags, missing[n])
		switch {
		case r.Err == nil:
			into.now[i] = reading{stamp: string(r.Data), version: r.Version, isKnown: true, isNew: isLoad(r.From)}
			into.now[i].isUnstored = r.Unsafe || r.NoStore
		case err == nil: // thousands of tags may have the same
			err = fmt.Errorf("memo: failed to read tag %q: %w", t.store.Keys.ForError(missing[n]), r.Err)
		}
	})
	return err
}

// inventStamps has the result of reading some tags through, without the cost of their loads.
func (t *Tags) inventStamps(missing []string, into readings) {
	version := t.store.Clock.Now()
	for _, tag := range missing {
		i, _ := slices.BinarySearch(into.tags, tag)
		into.now[i] = reading{stamp: string(newStamp(0)), version: version, isKnown: true, isNew: true, isUnstored: true}
	}
}

// fillIn sets the values of some stamps. If one has none, it returns why.
func (t *Tags) fillIn(stamps []stamp, now *readings) (err error) {
	for i, s := range stamps {
		if is, _ := now.of(s.Key); len(is.stamp) == stampLength {
			stamps[i].Value = is.stamp
		} else if err == nil {
			tag := t.store.Keys.ForError(s.Key)
			err = cmp.Or(now.err, fmt.Errorf("memo: invalidation tag %q is corrupt because a Set overwrote it; invalidate the tag to repair it", tag))
		}
	}
	return err
}

// hasHere reports whether this node's store has a stamp.
func (t *Tags) hasHere(s stamp) bool {
	a, ok := t.store.Lookup(s.Key)
	return ok && string(a.Data) == s.Value
}

// warnOfEvictions is called when a value is outdated, because that may be the reason.
func (t *Tags) warnOfEvictions() {
	t.evictionCheck.Do(func() {
		s := t.group.Stats()
		if evicted := s.Evictions - t.evictions.Swap(s.Evictions); evicted > 0 {
			log := t.node.Logger()
			log.Warn().Str("group", TagsGroup).Uint64("evicted", evicted).Int64("max_bytes", s.MaxBytes).
				Msg("tags are being evicted, which forces their values to be reloaded; raise MaxBytes in NewTags")
		}
	})
}
