package tenure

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
	Prefix  bool // it has removed all keys that begin with Key
}

// LogBytes returns the size of the log for a group with a memory budget.
func LogBytes(maxBytes int64) int { return int(min(max(maxBytes/16, minLogBytes), 16<<20)) }

const (
	// minLogBytes is the size of the smallest log. So much does not count towards the group's
	// budget, or it would leave nothing of a tiny one.
	minLogBytes = 16 << 10

	// reserveStep is in which steps memory is counted towards the budget, so that most writes need
	// not do it.
	reserveStep = 1 << 10

	// offsetBytes is about what an entry of log.newest takes, with the map's empty places.
	offsetBytes = 32

	// chunksPerLog is how many chunks a full log has. A log forgets one chunk at a time.
	chunksPerLog = 8

	// headBytes is what a record takes besides its key: time, version, and the key's length with a
	// bit for Prefix.
	headBytes = 8 + 8 + 4
)

// log has the last writes of a group. It forgets the oldest ones if it is full: see forget.go. Its
// methods may be called concurrently. Those that change it return by how many bytes its share of
// the group's budget has grown.
//
// The newest chunk has one record for each key. So keys that are written all the time, such as
// counters, do not fill the log.
type log struct {
	born time.Time       // the times of records count from it
	away func() absences // takes Node.mu, which comes before mu

	mu       sync.Mutex        // guards following
	most     int               // bytes
	chunks   []chunk           // the oldest first
	newest   map[uint64]uint32 // offsets of the records in the newest chunk, by the key's hash
	offsets  int               // how many offsets newest has room for
	bytes    int               // of the chunks and of newest
	reserved int               // its share of the budget
	lost     extent            // of the writes that no chunk has any more
	closed   bool              // all writes are lost at once
}

// chunk has the writes of a span of time, without pointers that the garbage collector must look at.
// It has either their records or their keys. Only the records of the newest chunk change.
type chunk struct {
	extent
	records []byte
	keys    filter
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

// add logs a write. ok is false if the log is closed.
func (l *log) add(w Write, now time.Time) (grown int, ok bool) {
	hash := xxhash.Sum64String(w.Key)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return 0, false
	}
	r := l.recordForLocked(w, hash)
	c := &l.chunks[len(l.chunks)-1]
	c.absorb(extent{now.Sub(l.born), w.Version})
	binary.LittleEndian.PutUint64(r, uint64(c.last))
	binary.LittleEndian.PutUint64(r[8:], max(r.version(), w.Version))
	return l.trimLocked(), true
}

// addKeys is add for writes of which only the keys are known.
func (l *log) addKeys(keys *filter, highest uint64, now time.Time) (grown int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return 0, false
	}
	c := chunk{extent: extent{now.Sub(l.born), highest}, keys: *keys}
	l.chunks, l.bytes = append(l.chunks, c), l.bytes+c.bytes()
	l.endChunkLocked()
	return l.trimLocked(), true
}

// close loses all writes, and returns their extent.
func (l *log) close() extent {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loseLocked(len(l.chunks))
	l.resizeOffsetsLocked(0)
	l.closed, l.newest = true, nil
	return l.lost
}

func (l *log) resize(bytes int) (grown int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.most = bytes
	if len(l.chunks) > 0 && l.bytes > l.most {
		l.endChunkLocked() // the newest chunk and its offsets may be too large by themselves
	}
	return l.trimLocked()
}

// endChunkLocked adds an empty chunk, so that all others may be forgotten.
func (l *log) endChunkLocked() {
	l.resizeOffsetsLocked(0)
	l.chunks, l.newest = append(l.chunks, chunk{extent: extent{last: l.chunks[len(l.chunks)-1].last}}), map[uint64]uint32{}
}

// trimLocked forgets what does not fit. If it must, it releases the lock for a moment.
func (l *log) trimLocked() (grown int) {
	if l.bytes > l.most && len(l.chunks) > 1 {
		l.mu.Unlock()
		away := l.away()
		l.mu.Lock()
		for l.bytes > l.most && len(l.chunks) > 1 {
			l.forgetLocked(away)
		}
	}
	counted := max(min(l.bytes, l.most)-minLogBytes, 0) / reserveStep * reserveStep
	grown, l.reserved = counted-l.reserved, counted
	return grown
}

// recordForLocked returns the record for a key in the newest chunk. It adds one if there is none.
func (l *log) recordForLocked(w Write, hash uint64) record {
	if offset, ok := l.newest[hash]; ok {
		if r := record(l.chunks[len(l.chunks)-1].records[offset:]); r.isPrefix() == w.Prefix && string(r.key()) == w.Key {
			return r
		}
	}
	if n := len(l.chunks); n == 0 || len(l.chunks[n-1].records) >= l.most/chunksPerLog {
		l.resizeOffsetsLocked(len(l.newest))
		l.chunks, l.newest = append(l.chunks, chunk{}), make(map[uint64]uint32, l.offsets)
	}
	c := &l.chunks[len(l.chunks)-1]
	offset, before, length := len(c.records), cap(c.records), uint32(len(w.Key))<<1
	if w.Prefix {
		length |= 1
	}
	c.records = binary.LittleEndian.AppendUint32(append(c.records, make([]byte, 16)...), length)
	c.records = append(c.records, w.Key...)
	l.newest[hash], l.bytes = uint32(offset), l.bytes+cap(c.records)-before
	l.resizeOffsetsLocked(max(l.offsets, len(l.newest)))
	return c.records[offset:]
}

// resizeOffsetsLocked counts the memory of a map with room for n offsets.
func (l *log) resizeOffsetsLocked(n int) {
	l.bytes += (n - l.offsets) * offsetBytes
	l.offsets = n
}

func (l *log) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.chunks) == 0 && l.lost.highest == 0
}

// room is how many bytes an answer may still take.
type room struct{ records, filters int }

// read returns the writes in a window, or nil if there are none. Of those for which there is no
// room, it returns the keys. gap says that it has left out writes from before w.needed.
func (l *log) read(w window, room *room) (part *pb.Log, gap bool) {
	from, needed := w.from.Sub(l.born), w.needed.Sub(l.born)
	chunks, lost := l.since(from)
	part, gap = &pb.Log{}, lost.reaches(from)
	var keys filter
	for _, c := range slices.Backward(chunks) {
		switch {
		case c.keys.bytes() == 0 && len(c.records) <= room.records:
			room.records -= len(c.records)
			part.Writes = append(c.writesSince(from), part.Writes...)
		case c.reaches(needed):
			part.Lost = max(part.Lost, c.highest)
			keys.join(&c.keys)
			for r := range c.since(from) {
				keys.add(r)
			}
		default:
			gap = true
		}
	}
	switch {
	case lost.reaches(needed):
		part.Lost = max(part.Lost, lost.highest)
	case part.Lost != 0:
		part.Filter = keys.encode(&room.filters)
	case len(part.Writes) == 0:
		return nil, gap
	}
	return part, gap
}

func (c *chunk) writesSince(from time.Duration) (writes []*pb.Write) {
	for r := range c.since(from) {
		writes = append(writes, &pb.Write{Key: r.key(), Version: r.version(), Prefix: r.isPrefix()})
	}
	return writes
}

// each calls do with the records from a time on. It returns the time of the last one that was
// forgotten, and false if none was.
func (l *log) each(from time.Time, do func(r record, at time.Time)) (lostAt time.Time, lost bool) {
	chunks, _ := l.since(from.Sub(l.born))
	for _, c := range chunks {
		for r := range c.since(from.Sub(l.born)) {
			do(r, l.born.Add(r.at()))
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	forgotten := l.lost
	for _, c := range l.chunks {
		if c.keys.bytes() > 0 {
			forgotten.absorb(c.extent)
		}
	}
	return l.born.Add(forgotten.last), forgotten.highest != 0
}

// since returns the chunks with writes from a time on, and what the log has lost. It copies all
// that may change.
func (l *log) since(from time.Duration) (chunks []chunk, lost extent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, c := range l.chunks {
		if c.last < from {
			continue
		}
		if i == len(l.chunks)-1 {
			c.records = slices.Clone(c.records)
		}
		c.keys.bitmap = slices.Clone(c.keys.bitmap)
		chunks = append(chunks, c)
	}
	return chunks, l.lost
}
