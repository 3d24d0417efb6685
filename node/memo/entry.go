package memo

import (
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// head is what the group holds of a value besides its encoding.
type head struct {
	absent bool          // the Load has not found the key
	unkept bool          // the group does not keep the value, so its TTL means nothing
	life   time.Duration // when it was loaded; 0: it does not expire
	stamps []stamp
}

// The group's value is format, a byte of flags, the life, the number of stamps, each stamp's tag
// and what that was, and then the encoded value. Numbers and lengths are varints. Snapshots and
// other members depend on this.
const (
	format     = "\x00m1"
	flagAbsent = 1
	flagUnkept = 2
)

var errFormat = errors.New("it was not loaded by package memo: does a plain group have the same name?")

func (h *head) encode(value []byte) []byte {
	flags := flagAbsent*protowire.EncodeBool(h.absent) | flagUnkept*protowire.EncodeBool(h.unkept)
	b := binary.AppendUvarint([]byte(format), flags)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(h.life)), uint64(len(h.stamps)))
	for _, s := range h.stamps {
		b = protowire.AppendString(protowire.AppendString(b, s.tag), s.was)
	}
	return append(b, value...)
}

// cutHead is the inverse of encode.
func cutHead(b []byte) (h head, value []byte, err error) {
	if len(b) < len(format) || string(b[:len(format)]) != format {
		return head{}, nil, errFormat
	}
	r := reader{rest: b[len(format):]}
	flags := r.number()
	h = head{absent: flags&flagAbsent != 0, unkept: flags&flagUnkept != 0, life: time.Duration(r.number())}
	count := r.number()
	h.stamps = make([]stamp, 0, min(count, MaxTags))
	for ; count > 0 && !r.failed; count-- {
		h.stamps = append(h.stamps, stamp{r.text(), r.text()})
	}
	if r.failed || h.life < 0 {
		return head{}, nil, errFormat
	}
	return h, r.rest, nil
}

// reader reads the parts of a head.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) number() uint64 {
	number, n := protowire.ConsumeVarint(r.rest)
	r.rest, r.failed = r.rest[max(n, 0):], r.failed || n < 0
	return number
}

func (r *reader) text() string {
	text, n := protowire.ConsumeString(r.rest)
	r.rest, r.failed = r.rest[max(n, 0):], r.failed || n < 0
	return text
}

// entry is a decoded value. Only used changes once others may see it.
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

	used atomic.Bool // since the last eviction
}

// An entry counts for its encoding, and for these bytes besides.
const (
	entryBytes = 256
	stampBytes = 48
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
