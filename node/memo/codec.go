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

// Without Config.Strict, the first checks of a cache may take checkBurst. Later ones take
// 1/checkShare of the time. An idle member saves none of that up, or it would spend it under load.
const (
	checkBurst = 100 * time.Millisecond
	checkShare = 100
)

// codecChecker remembers the checks of a cache. It is safe for concurrent use.
type codecChecker[V any] struct {
	spent  atomic.Int64 // in ns
	next   atomic.Int64 // when the next check is allowed after checkBurst, by the clock of the watches
	warned sync.Map     // each introspect.Change.Field that was logged

	// last is the value that was checked last. The Get that has caused its load may be on this
	// node, and then need not decode it again.
	last atomic.Pointer[checked[V]]
}

type checked[V any] struct {
	data  []byte
	value V
}

// marshal encodes a value, and checks that it would come back unchanged.
func (c *Cache[K, V]) marshal(v V) ([]byte, error) {
	data, err := c.cfg.Codec.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("memo: cache %q: failed to encode a value: %w", c.name, err)
	}
	if c.cfg.Strict {
		if changes := c.changes(v, data); len(changes) > 0 {
			return nil, fmt.Errorf("%w: cache %q: %s", ErrLossyCodec, c.name, describe[V](changes))
		}
		return data, nil
	}
	began := c.store.Now()
	if c.checker.spent.Load() < int64(checkBurst) || int64(began) >= c.checker.next.Load() {
		c.warnOf(c.changes(v, data))
		took := c.store.Now() - began
		c.checker.spent.Add(int64(took))
		c.checker.next.Store(int64(began + checkShare*took))
	}
	return data, nil
}

// changes returns where the encoding of a value differs from it. The codec's error may quote the
// value, so it is left out.
func (c *Cache[K, V]) changes(v V, data []byte) (changes []introspect.Change) {
	defer func() {
		if recover() != nil { // such as in a method Equal that needs a field which was lost
			changes = []introspect.Change{{Types: "decoding or comparing the value panics"}}
		}
	}()
	decoded, err := c.cfg.Codec.Unmarshal(data)
	if err != nil {
		return []introspect.Change{{Types: "the encoded value cannot be decoded"}}
	}
	changes = introspect.Diff(v, decoded)
	c.checker.last.Store(&checked[V]{data, decoded})
	return changes
}

func (c *Cache[K, V]) warnOf(changes []introspect.Change) {
	var news []introspect.Change
	for _, change := range changes {
		if _, isKnown := c.checker.warned.LoadOrStore(change.Field, nil); !isKnown {
			news = append(news, change)
		}
	}
	if len(news) > 0 {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.group.Name()).Str("fields", describe[V](news)).
			Msg("cached values differ from loaded values because the codec does not preserve some fields; " +
				"export them with concrete types, or set Config.Codec")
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
	bytes := int64(entryBytes + 2*len(e.name) + stampBytes*len(e.stamps))
	switch {
	case e.err != nil || e.isForeign || e.is(absent):
		return bytes
	case c.cfg.Size != nil:
		return bytes + max(c.cfg.Size(e.value), 0)
	}
	return bytes + c.sizer.Size(&e.value)
}

// useLiveSizer is for a Local cache, whose values may refer to objects that are in use.
func (c *Cache[K, V]) useLiveSizer() {
	var hidden reflect.Type
	c.sizer, hidden = introspect.NewLiveSizer[V]()
	if hidden != nil && c.cfg.Size == nil {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.name).Stringer("type", hidden).
			Msg("cannot estimate the full size of the values in a Local cache, so it may exceed MaxBytes; set Config.Size")
	}
}
