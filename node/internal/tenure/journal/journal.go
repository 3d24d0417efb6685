// Package journal records the keys and versions of a group's recent writes, for members that have
// missed them. It knows nothing of those members, except since when they are away.
//
// A journal has a byte limit. If it is full, it keeps less and less about its oldest writes, and a
// reader then drops more keys than were written, but never fewer: see forget.go. In a group of
// 8 MiB with 24-byte keys, a reader drops no other keys after 25,000 written ones, up to 5% after
// 120,000, and up to 87% after 1.2 million.
package journal

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// Write is a write without its value.
type Write struct {
	Key     string
	Version uint64
	Prefix  bool // it has invalidated all keys that begin with Key

	// IsOwn says that this member has ordered it. It is not merged with a write of another member,
	// which may be from the other side of a partition. That side needs this version, even if it is
	// the lower one: see tenure/skew.go.
	IsOwn bool
}

// hash identifies the record of w in Journal.newest. It differs for a key and the same prefix.
// Otherwise their records would displace each other there, and alternating writes would not merge.
// Only the hash tells the records of own and other writes apart.
func (w Write) hash() uint64 {
	hash := xxhash.Sum64String(w.Key)
	if w.IsOwn {
		hash++
	}
	if w.Prefix {
		return ^hash
	}
	return hash
}

// BytesFor returns the size of the journal for a group with a memory budget.
func BytesFor(maxBytes int64) int { return int(min(max(maxBytes/16, minBytes), 16<<20)) }

const (
	// minBytes is the size of the smallest journal. So much does not count towards the group's
	// budget, or it would leave nothing of a tiny one.
	minBytes = 16 << 10

	// reserveStep is in which steps memory is counted towards the budget, so that most writes need
	// not do it.
	reserveStep = 1 << 10

	// offsetBytes is about what an entry of Journal.newest takes, with the map's empty places.
	offsetBytes = 32

	// chunksPerJournal is how many chunks a full journal has. A journal forgets one chunk at a
	// time.
	chunksPerJournal = 8

	// headBytes is what a record takes besides its key: time, version, and the key's length with a
	// bit for Prefix.
	headBytes = 8 + 8 + 4
)

// Journal has the last writes of a group. It forgets the oldest ones if it is full: see forget.go.
// Its methods may be called concurrently. Those that change it return by how many bytes its share
// of the group's budget has grown.
//
// The newest chunk has one record for each key. So keys that are written all the time, such as
// counters, do not fill the journal.
type Journal struct {
	born time.Time       // the times of records count from it
	away func() Absences // is never called with mu

	mu       sync.Mutex        // guards following
	most     int               // bytes
	chunks   []chunk           // the oldest first
	newest   map[uint64]uint32 // offsets of the records in the newest chunk, by Write.hash
	offsets  int               // how many offsets newest has room for
	bytes    int               // of the chunks and of newest
	reserved int               // its share of the budget
	lost     extent            // of the writes that no chunk has any more
	closed   bool              // all writes are lost at once
}

// New returns an empty journal of at most some bytes. It calls away whenever it is full.
func New(bytes int, now time.Time, away func() Absences) *Journal {
	return &Journal{born: now, away: away, most: bytes}
}

// Born returns when the journal was created.
func (j *Journal) Born() time.Time { return j.born }

// chunk has the writes of a span of time, without pointers that the garbage collector must look at.
// It has either their records or their keys. Only the records of the newest chunk change.
type chunk struct {
	extent
	records []byte
	keys    Filter
}

func (c *chunk) bytes() int { return cap(c.records) + c.keys.bytes() }

// since returns the records from a time on.
func (c *chunk) since(from time.Duration) iter.Seq[record] {
	return func(yield func(record) bool) {
		for r := record(c.records); len(r) > 0; r = r[headBytes+len(r.key()):] {
			if r.at() >= from && !yield(r) {
				return
			}
		}
	}
}

// extent bounds some writes. The zero value means none.
type extent struct {
	last    time.Duration // the time of the last one
	highest uint64        // the highest version
}

func (e *extent) absorb(other extent) {
	e.last, e.highest = max(e.last, other.last), max(e.highest, other.highest)
}

// reaches reports whether there is a write from a time on.
func (e extent) reaches(from time.Duration) bool { return e.highest != 0 && e.last >= from }

// record is a record of a chunk, and all that follow it.
type record []byte

func (r record) at() time.Duration { return time.Duration(binary.LittleEndian.Uint64(r)) }
func (r record) version() uint64   { return binary.LittleEndian.Uint64(r[8:]) }
func (r record) isPrefix() bool    { return r[16]&1 == 1 }
func (r record) key() []byte       { return r[headBytes : headBytes+binary.LittleEndian.Uint32(r[16:])>>1] }

// Add records a write. ok is false if the journal is closed.
func (j *Journal) Add(w Write, now time.Time) (grown int, ok bool) {
	hash := w.hash()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return 0, false
	}
	r := j.recordForLocked(w, hash)
	c := &j.chunks[len(j.chunks)-1]
	c.absorb(extent{now.Sub(j.born), w.Version})
	binary.LittleEndian.PutUint64(r, uint64(c.last))
	binary.LittleEndian.PutUint64(r[8:], max(r.version(), w.Version))
	return j.trimLocked(), true
}

// AddKeys is Add for writes of which only the keys are known.
func (j *Journal) AddKeys(keys *Filter, highest uint64, now time.Time) (grown int, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return 0, false
	}
	c := chunk{extent: extent{now.Sub(j.born), highest}, keys: *keys}
	j.chunks = append(j.chunks, c)
	j.bytes += c.bytes()
	j.endChunkLocked()
	return j.trimLocked(), true
}

// Close loses all writes. It returns their highest version, or 0, and the time of the last one.
func (j *Journal) Close() (highest uint64, last time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.loseLocked(len(j.chunks))
	j.resizeOffsetsLocked(0)
	j.closed = true
	j.newest = nil
	return j.lost.highest, j.born.Add(j.lost.last)
}

// Resize changes the byte limit, and forgets the oldest writes that do not fit.
func (j *Journal) Resize(bytes int) (grown int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.most = bytes
	if len(j.chunks) > 0 && j.bytes > j.most {
		j.endChunkLocked() // the newest chunk and its offsets may be too large by themselves
	}
	return j.trimLocked()
}

// EndChunk keeps later writes from being merged into the present records of their keys.
func (j *Journal) EndChunk() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.newest) > 0 {
		j.endChunkLocked()
	}
}

// endChunkLocked adds an empty chunk, so that all others may be forgotten.
func (j *Journal) endChunkLocked() {
	j.resizeOffsetsLocked(0)
	last := j.chunks[len(j.chunks)-1].last
	j.chunks = append(j.chunks, chunk{extent: extent{last: last}})
	j.newest = make(map[uint64]uint32)
}

// trimLocked forgets what does not fit. If it must, it releases the lock for a moment.
func (j *Journal) trimLocked() (grown int) {
	if j.bytes > j.most && len(j.chunks) > 1 {
		j.mu.Unlock()
		away := j.away()
		j.mu.Lock()
		for j.bytes > j.most && len(j.chunks) > 1 {
			j.forgetLocked(away)
		}
	}
	counted := max(min(j.bytes, j.most)-minBytes, 0) / reserveStep * reserveStep
	grown = counted - j.reserved
	j.reserved = counted
	return grown
}

// recordForLocked returns the record for a key in the newest chunk. It adds one if there is none.
func (j *Journal) recordForLocked(w Write, hash uint64) record {
	if offset, ok := j.newest[hash]; ok {
		if r := record(j.chunks[len(j.chunks)-1].records[offset:]); r.isPrefix() == w.Prefix && string(r.key()) == w.Key {
			return r
		}
	}
	if n := len(j.chunks); n == 0 || len(j.chunks[n-1].records) >= j.most/chunksPerJournal {
		j.resizeOffsetsLocked(len(j.newest))
		j.chunks = append(j.chunks, chunk{})
		j.newest = make(map[uint64]uint32, j.offsets)
	}
	c := &j.chunks[len(j.chunks)-1]
	offset, before := len(c.records), cap(c.records)
	length := uint32(len(w.Key)) << 1
	if w.Prefix {
		length |= 1
	}
	c.records = binary.LittleEndian.AppendUint32(append(c.records, make([]byte, 16)...), length)
	c.records = append(c.records, w.Key...)
	j.newest[hash] = uint32(offset)
	j.bytes += cap(c.records) - before
	j.resizeOffsetsLocked(max(j.offsets, len(j.newest)))
	return c.records[offset:]
}

// resizeOffsetsLocked counts the memory of a map with room for n offsets.
func (j *Journal) resizeOffsetsLocked(n int) {
	j.bytes += (n - j.offsets) * offsetBytes
	j.offsets = n
}

// IsEmpty reports whether the journal has never had a write.
func (j *Journal) IsEmpty() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.chunks) == 0 && j.lost.highest == 0
}

// Window is the part of a journal that a message carries. The zero value is no part.
type Window struct {
	From   time.Time
	Needed time.Time // the part is incomplete if the journal has lost a write from this time on
}

// Join returns the smallest window that includes both.
func (w Window) Join(other Window) Window {
	switch {
	case w.From.IsZero():
		return other
	case other.From.IsZero():
		return w
	}
	return Window{
		From:   slices.MinFunc([]time.Time{w.From, other.From}, time.Time.Compare),
		Needed: slices.MinFunc([]time.Time{w.Needed, other.Needed}, time.Time.Compare),
	}
}

// Room is how many bytes a message may still take.
type Room struct{ Records, Filters int }

// Read returns the writes in a window, or nil if there are none. Of those for which there is no
// room, it returns the keys. skipped says that it has left out writes from before w.Needed.
func (j *Journal) Read(w Window, room *Room) (part *pb.Log, skipped bool) {
	from, needed := w.From.Sub(j.born), w.Needed.Sub(j.born)
	chunks, lost := j.since(from)
	part = new(pb.Log)
	skipped = lost.reaches(from)
	var keys Filter
	var writes [][]*pb.Write // by chunk, the latest first
	for _, c := range slices.Backward(chunks) {
		switch {
		case c.keys.bytes() == 0 && len(c.records) <= room.Records:
			room.Records -= len(c.records)
			writes = append(writes, c.writesSince(from))
		case c.reaches(needed):
			part.Lost = max(part.Lost, c.highest)
			keys.join(&c.keys)
			for r := range c.since(from) {
				keys.add(r)
			}
		default:
			skipped = true
		}
	}
	slices.Reverse(writes)
	part.Writes = slices.Concat(writes...)
	switch {
	case lost.reaches(needed):
		part.Lost = max(part.Lost, lost.highest)
	case part.Lost != 0:
		part.Filter = keys.encode(&room.Filters)
	case len(part.Writes) == 0:
		return nil, skipped
	}
	return part, skipped
}

func (c *chunk) writesSince(from time.Duration) (writes []*pb.Write) {
	for r := range c.since(from) {
		writes = append(writes, &pb.Write{Key: r.key(), Version: r.version(), Prefix: r.isPrefix()})
	}
	return writes
}

// Each calls do with the writes from a time on. The keys must not be changed. If the journal has
// forgotten writes, Each returns the time of the last one.
func (j *Journal) Each(from time.Time, do func(key []byte, version uint64, prefix bool, at time.Time)) (lostAt time.Time, lost bool) {
	chunks, _ := j.since(from.Sub(j.born))
	for _, c := range chunks {
		for r := range c.since(from.Sub(j.born)) {
			do(r.key(), r.version(), r.isPrefix(), j.born.Add(r.at()))
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	forgotten := j.lost
	for _, c := range j.chunks {
		if c.keys.bytes() > 0 {
			forgotten.absorb(c.extent)
		}
	}
	return j.born.Add(forgotten.last), forgotten.highest != 0
}

// since returns the chunks with writes from a time on, and what the journal has lost. It copies all
// that may change.
func (j *Journal) since(from time.Duration) (chunks []chunk, lost extent) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for i, c := range j.chunks {
		if c.last < from {
			continue
		}
		if i == len(j.chunks)-1 {
			c.records = slices.Clone(c.records)
		}
		c.keys.bitmap = slices.Clone(c.keys.bitmap)
		chunks = append(chunks, c)
	}
	return chunks, j.lost
}
