package memo

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
)

// With a Config.Codec and without Strict, the first checks of a cache may take checkBurst. Later
// ones take 1/checkShare of the time. An idle member saves none of that up, or it would spend it
// under load.
const (
	checkBurst = 20 * time.Millisecond
	checkShare = 1000
)

// codecChecker remembers the checks of a cache. It is safe for concurrent use.
type codecChecker[V any] struct {
	checks     atomic.Int64
	spent      atomic.Int64 // in ns
	next       atomic.Int64 // when the next check is allowed after checkBurst, by the clock of the watches
	warned     sync.Map     // each introspect.Change.Field that was logged
	hasChanged atomic.Bool  // a check has found that the codec changes a value

	// last is the value that was checked last. The Get that has caused its load may be on this
	// node, and then need not decode it again.
	last atomic.Pointer[checked[V]]
}

// trustsCodec reports whether the checks so far suggest that values survive the codec.
func (k *codecChecker[V]) trustsCodec() bool {
	const enough = 100
	return !k.hasChanged.Load() && (k.checks.Load() >= enough || k.spent.Load() >= int64(checkBurst))
}

type checked[V any] struct {
	data  []byte
	value V
}

// marshal encodes the result of a load. isExact is false if other members must not use the data.
func (c *Cache[K, V]) marshal(l *load[K, V]) (data []byte, isExact bool, err error) {
	if c.json != nil {
		return c.marshalExactly(l)
	}
	data, err = c.cfg.Codec.Marshal(l.result)
	switch {
	case err != nil:
		return nil, false, c.encodingError(err)
	case c.cfg.Strict:
		return data, true, c.checkStrictly(l.result, data)
	}
	c.checkSome(l.result, data)
	return data, true, nil
}

func (c *Cache[K, V]) checkStrictly(v V, data []byte) error {
	if changes := c.changes(v, data, introspect.Diff); len(changes) > 0 {
		return fmt.Errorf("%w: cache %q: %s", ErrLossyCodec, c.name, describe[V](changes))
	}
	return nil
}

// checkSome warns of what the user's codec changes, if there is time for a check.
func (c *Cache[K, V]) checkSome(v V, data []byte) {
	began := c.store.Now()
	if c.checker.spent.Load() >= int64(checkBurst) && int64(began) < c.checker.next.Load() {
		return
	}
	changes := c.changes(v, data, introspect.Diff)
	if len(changes) > 0 {
		c.checker.hasChanged.Store(true)
	}
	c.warnOf(changes, "cached values differ from loaded values because Config.Codec does not preserve some fields; "+
		"export them with concrete types, or use another codec")
	took := c.store.Now() - began
	c.checker.checks.Add(1)
	c.checker.spent.Add(int64(took))
	c.checker.next.Store(int64(began + checkShare*took))
}

// changes returns where the encoding of a value differs from it. The codec's error may quote the
// value, so it is left out.
func (c *Cache[K, V]) changes(v V, data []byte, diff func(original, decoded V) []introspect.Change) (changes []introspect.Change) {
	defer func() {
		if recover() != nil { // such as in a method Equal that needs a field which was lost
			changes = []introspect.Change{{Types: "decoding or comparing the value panics"}}
		}
	}()
	decoded, err := c.cfg.Codec.Unmarshal(data)
	if err != nil {
		return []introspect.Change{{Types: "the encoded value cannot be decoded"}}
	}
	changes = diff(v, decoded)
	c.checker.last.Store(&checked[V]{data, decoded})
	return changes
}

// warnOf logs a message with those changes whose fields it has not logged before.
func (c *Cache[K, V]) warnOf(changes []introspect.Change, message string) {
	var news []introspect.Change
	for _, change := range changes {
		if _, isKnown := c.checker.warned.LoadOrStore(change.Field, nil); !isKnown {
			news = append(news, change)
		}
	}
	if len(news) > 0 {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.group.Name()).Str("fields", describe[V](news)).Msg(message)
	}
}

// describe returns a text such as "shop.Order.Items[].price, shop.Order.ID (int became float64)".
func describe[V any](changes []introspect.Change) string {
	var texts []string
	for _, change := range changes {
		text := reflect.TypeFor[V]().String() + change.Path
		if change.Types != "" {
			text += " (" + change.Types + ")"
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ", ")
}

func (c *Cache[K, V]) unmarshal(data []byte) (V, error) {
	last := c.checker.last.Load()
	if last != nil && bytes.Equal(last.data, data) && c.checker.last.CompareAndSwap(last, nil) {
		return last.value, nil
	}
	return c.cfg.Codec.Unmarshal(data)
}

// decode returns an entry even for a value that it cannot decode, so that its stamps count. A value
// without stamps is outdated at once.
func (c *Cache[K, V]) decode(name string, encoded []byte) *entry[V] {
	h, data, err := cutHead(encoded)
	e := &entry[V]{head: h, name: name}
	switch {
	case err != nil:
		e.stamps = []stamp{{Key: c.cacheTag}}
	case h.shape != 0 && h.shape != c.shape:
		e.isForeign = true
	case h.is(absent):
	case h.is(inexact):
		e.isUnsendable = true
	default:
		e.value, err = c.unmarshal(data)
		e.isForeign = err != nil // it may be of another codec, or lack a shape
	}
	if err != nil {
		err = c.store.Keys.Filter(name).Error(err)
		e.err = fmt.Errorf("memo: cache %q: failed to decode the value of %q: %w", c.name, c.store.Keys.ForError(name), err)
	}
	e.bytes = c.sizeOf(e) + int64(len(encoded)-len(data))
	c.audit(e)
	return e
}

// audit lets package nodetest check a new entry, before any caller has got its value.
func (c *Cache[K, V]) audit(e *entry[V]) {
	log := c.inner.Audit()
	if log == nil {
		return
	}
	before := introspect.Checksum(&e.value)
	log.Add(e.bytes, func() error {
		if introspect.Checksum(&e.value) == before {
			return nil
		}
		return fmt.Errorf("the %T of key %q in cache %q was modified, but all callers on a member share it; copy it before you change or sort it",
			e.value, c.store.Keys.ForError(e.name), c.name)
	})
}

// sizeOf returns the heap size of an entry, without the texts of its stamps.
func (c *Cache[K, V]) sizeOf(e *entry[V]) int64 {
	if c.staysHere(&e.head) {
		return c.sizeWith(e, c.liveSizer.Size)
	}
	return c.sizeWith(e, c.sizer.Size)
}

// sizeWith is sizeOf with an estimate for caches without a Config.Size.
func (c *Cache[K, V]) sizeWith(e *entry[V], estimate func(*V) int64) int64 {
	bytes := int64(entryBytes + 2*len(e.name) + stampBytes*len(e.stamps))
	switch {
	case e.err != nil || e.isForeign || e.isUnsendable || e.is(absent):
		return bytes
	case c.cfg.Size != nil:
		return bytes + max(c.cfg.Size(e.value), 0)
	}
	return bytes + estimate(&e.value)
}

// initLiveSizer is for values that were never decoded, and so may refer to objects that are in use.
func (c *Cache[K, V]) initLiveSizer() {
	var hidden reflect.Type
	c.liveSizer, hidden = introspect.NewLiveSizer[V]()
	c.liveSizer.SkipsHiddenMaps = !c.cfg.Local // only Local is the user's own choice
	if hidden != nil && c.cfg.Local && c.cfg.Size == nil {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.name).Stringer("type", hidden).
			Msg("cannot estimate the full size of the values in a Local cache, so it may exceed MaxBytes; set Config.Size")
	}
}
