package memo

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// Unless a cache is Strict, a Get returns the values that it cannot cache:
//
//   - One with too many tags is sent with a single stamp that is never current. So only the Gets
//     that began before its load may return it.
//   - For one that is too large, or that the user's codec cannot encode, the owner answers notSent,
//     and the caller's member loads it. That member remembers the key, so that its next Gets need
//     only one load.
//   - A key that is too long is never sent to its owner.
//
// None of them is kept, nor is any value that is built from them. One that is only too large
// for MaxBytes is sent like any other, and the store refuses it.

// notSent is no value of any format.
const notSent = "\x00unsent"

// obstacle is why a value cannot be cached.
type obstacle int

const (
	tooManyTags obstacle = iota
	longKey
	largeValue
	noEncoding
	numObstacles
)

var remedies = [numObstacles]string{
	tooManyTags: "cache it in pages, or load it by one query with one tag",
	longKey:     "use a shorter key, or raise MaxKeyBytes",
	largeValue:  "cache it in parts, or raise MaxValueBytes",
	noEncoding:  "repair Config.Codec, or set Config.Local instead",
}

// tolerate returns err in a Strict cache. Otherwise it marks a value as uncached, and logs the
// first error of each obstacle.
func (c *Cache[K, V]) tolerate(h *head, why obstacle, err error) error {
	if c.cfg.Strict {
		return err
	}
	h.flags |= uncached | unkept | obstructed
	c.obstacles[why].Do(func() {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.group.Name()).Err(err).Msg("cannot cache a value, so each Get loads it; " + remedies[why])
	})
	return nil
}

// checkCached returns the error of a Strict cache for a value whose load has succeeded, but which
// is not cached. The load may have run on a member that is not Strict.
func (c *Cache[K, V]) checkCached(h *head) error {
	switch {
	case h.is(obstructed):
		return fmt.Errorf("memo: cache %q: cannot cache a value, or one that it is built from; see the warning \"cannot cache a value\" in the members' logs", c.name)
	case h.is(oversized):
		return fmt.Errorf("memo: cache %q: %w: the value needs a larger share of MaxBytes than one value may have; cache it in parts, or raise MaxBytes", c.name, node.ErrTooLarge)
	}
	return nil
}

// checkLength returns node.ErrTooLarge for the name of a key that is too long.
func (c *Cache[K, V]) checkLength(name string) error {
	return origin.CheckSize("key", len(name), min(c.cfg.MaxKeyBytes, node.MaxMaxKeyBytes-shapeBytes))
}

// checkTags returns ErrTooManyTags for a value with more tags than its limit.
func (c *Cache[K, V]) checkTags(h *head) error {
	most := MaxTags
	if h.is(textTags) {
		most *= 2
	}
	if h.is(optionalTags) {
		most *= optionalTagsFactor
	}
	if len(h.stamps) > most {
		return fmt.Errorf("%w: a value in cache %q has %d tags, and the limit is %d", ErrTooManyTags, c.name, len(h.stamps), most)
	}
	return nil
}

// withhold keeps the result of a load from the other members, or returns err in a Strict cache.
func (c *Cache[K, V]) withhold(l *load[K, V], why obstacle, err error) error {
	l.value = node.Value{Data: []byte(notSent), TTL: -1}
	return c.tolerate(&l.head, why, err)
}

// isUnsent reports whether an owner's answer leaves the load to this member. The owner may have
// lower limits, or be Strict.
func (c *Cache[K, V]) isUnsent(data []byte, err error) bool {
	if err == nil {
		return string(data) == notSent
	}
	_, ofLoader := errors.AsType[*node.OriginError](err)
	isOverLimit := errors.Is(err, ErrTooManyTags) || (!ofLoader && errors.Is(err, node.ErrTooLarge))
	return isOverLimit && !c.cfg.Strict
}

// reminder returns what a member keeps in place of an unsendable entry. It is never served.
func (e *entry[V]) reminder() *entry[V] {
	return &entry[V]{name: e.name, isUnsendable: true, isOwn: true, began: e.began, bytes: int64(entryBytes + 2*len(e.name))}
}
