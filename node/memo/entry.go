package memo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// head is what the group holds of a value besides its encoding.
type head struct {
	absent bool          // the Load has not found the key
	unkept bool          // the group does not keep the value, so its TTL means nothing
	life   time.Duration // when it was loaded; 0: it does not expire
	stamps []stamp
}

// The group's value is format, the flags, the life, the length of the stamps, each stamp's tag and
// what that was, and then the encoded value. Numbers are varints, and each string has its length in
// a byte before it. Snapshots and other members depend on this.
const (
	format     = "\x00m1"
	flagAbsent = 1
	flagUnkept = 2
)

var errFormat = errors.New("it was not loaded by package memo: does a plain group have the same name?")

func (h *head) encode(value []byte) []byte {
	length := 0
	for _, s := range h.stamps {
		length += 2 + len(s.Key) + len(s.Value)
	}
	flags := flagAbsent*protowire.EncodeBool(h.absent) | flagUnkept*protowire.EncodeBool(h.unkept)
	b := make([]byte, 0, len(format)+3*binary.MaxVarintLen64+length+len(value))
	b = append(b, format...)
	b = protowire.AppendVarint(b, flags)
	b = protowire.AppendVarint(b, uint64(h.life))
	b = protowire.AppendVarint(b, uint64(length))
	for _, s := range h.stamps {
		b = appendText(b, s.Key)
		b = appendText(b, s.Value)
	}
	return append(b, value...)
}

func appendText(b []byte, text string) []byte { return append(append(b, byte(len(text))), text...) }

// countTexts returns how many strings with a length before each begin in encoded.
func countTexts(encoded string) (count int) {
	for at := 0; at < len(encoded); at += 1 + int(encoded[at]) {
		count++
	}
	return count
}

// cutHead is the inverse of encode. All stamps lie in one string.
func cutHead(b []byte) (h head, value []byte, err error) {
	b, ok := bytes.CutPrefix(b, []byte(format))
	skip := func(n int) { b, ok = b[max(n, 0):], ok && n >= 0 }
	flags, n := protowire.ConsumeVarint(b)
	skip(n)
	life, n := protowire.ConsumeVarint(b)
	skip(n)
	stamps, n := protowire.ConsumeString(b)
	skip(n)
	next := func() (text string) {
		if ok = ok && stamps != "" && int(stamps[0]) < len(stamps); ok {
			text, stamps = stamps[1:1+int(stamps[0])], stamps[1+int(stamps[0]):]
		}
		return text
	}
	h = head{absent: flags&flagAbsent != 0, unkept: flags&flagUnkept != 0, life: time.Duration(life)}
	h.stamps = slices.Grow(h.stamps, countTexts(stamps)/2)
	for ok && stamps != "" {
		h.stamps = append(h.stamps, stamp{Key: next(), Value: next()})
	}
	if !ok || h.life < 0 {
		return head{}, nil, errFormat
	}
	return h, b, nil
}

// entry is a decoded value. Only its atomic fields change once others may see it.
type entry[V any] struct {
	head
	value V
	err   error  // why it could not be decoded
	name  string // the key as text
	cas   uint64 // of the group's value
	bytes int64

	// ownUntil is zero unless the value was loaded for this node alone. Then it is served in place
	// of the group's value until that time.
	ownUntil time.Time

	// While both watches hold, the entry is served without a lookup. Either may be nil.
	valueWatch atomic.Pointer[visibility.VersionWatch] // the group has this value
	tagsWatch  atomic.Pointer[visibility.Watch]        // its stamps are current

	used atomic.Bool // since the last eviction
}

// An entry counts for its encoding, and for these bytes besides.
const (
	entryBytes = 640
	stampBytes = 40
)

// decoded keeps the entries that a node has decoded. It is safe for concurrent use.
type decoded[K comparable, V any] struct {
	maxBytes int64
	bytes    atomic.Int64
	byKey    sync.Map   // K to *entry[V]
	evicting sync.Mutex // held by the goroutine that evicts
}

// get returns the entry of a key, or nil.
func (d *decoded[K, V]) get(key K) *entry[V] {
	found, _ := d.byKey.Load(key)
	e, _ := found.(*entry[V])
	if e != nil && !e.used.Load() {
		e.used.Store(true)
	}
	return e
}

func (d *decoded[K, V]) put(key K, e *entry[V]) {
	if e.bytes > d.maxBytes/2 {
		return
	}
	grown := e.bytes
	if old, replaced := d.byKey.Swap(key, e); replaced {
		grown -= old.(*entry[V]).bytes
	}
	if d.bytes.Add(grown) > d.maxBytes {
		d.evict(d.maxBytes - d.maxBytes/4)
	}
}

// drop removes an entry, unless it was replaced.
func (d *decoded[K, V]) drop(key K, e *entry[V]) {
	if d.byKey.CompareAndDelete(key, e) {
		d.bytes.Add(-e.bytes)
	}
}

// evict drops entries until they take at most some bytes. Those that were used go last.
func (d *decoded[K, V]) evict(most int64) {
	d.evicting.Lock()
	defer d.evicting.Unlock()
	for _, force := range []bool{false, true} {
		d.byKey.Range(func(key, found any) bool {
			if e := found.(*entry[V]); d.bytes.Load() > most && (!e.used.Swap(false) || force) {
				d.drop(key.(K), e)
			}
			return d.bytes.Load() > most
		})
	}
}
