package tenure

import (
	"encoding/binary"
	"math"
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

// log has the last writes of a group. It forgets the oldest ones if it is full. Its methods may be
// called concurrently.
//
// The newest chunk has one record for each key. So keys that are written all the time, such as
// counters, do not fill the log.
type log struct {
	born    time.Time         // the times of records count from it
	reserve func(bytes int64) // see GroupConfig.Reserve

	mu       sync.Mutex        // guards following
	most     int               // bytes
	chunks   []chunk           // the oldest first
	newest   map[uint64]uint32 // offsets of the records in the newest chunk, by the key's hash
	offsets  int               // how many offsets newest has room for
	bytes    int               // of the chunks and of newest
	reserved int               // the sum of all calls of reserve
	lost     chunk             // without records: what was forgotten
}

// chunk has records without pointers, which the garbage collector need not look at. Only the newest
// chunk changes.
type chunk struct {
	records []byte
	last    time.Duration // the time of its last record
	highest uint64        // the highest version
}

// record is a record of a chunk, and all that follow it.
type record []byte

func (r record) at() time.Duration { return time.Duration(binary.LittleEndian.Uint64(r)) }
func (r record) version() uint64   { return binary.LittleEndian.Uint64(r[8:]) }
func (r record) isPrefix() bool    { return r[16]&1 == 1 }
func (r record) key() []byte       { return r[headBytes : headBytes+binary.LittleEndian.Uint32(r[16:])>>1] }

func (l *log) add(w Write, now time.Time) {
	hash := xxhash.Sum64String(w.Key)
	l.mu.Lock()
	l.addLocked(w, hash, now)
	l.trimAndUnlock()
}

// ResizeLog changes GroupConfig.LogBytes. The log forgets the oldest writes that do not fit.
func (g *Group) ResizeLog(bytes int) {
	l := &g.log
	l.mu.Lock()
	if l.most = bytes; len(l.chunks) > 0 && l.bytes > l.most {
		// The newest chunk and its offsets may be too large by themselves.
		l.resizeOffsetsLocked(0)
		l.chunks, l.newest = append(l.chunks, chunk{last: l.chunks[len(l.chunks)-1].last}), map[uint64]uint32{}
	}
	l.trimAndUnlock()
}

// trimAndUnlock forgets the chunks that do not fit, and counts the rest towards the budget.
func (l *log) trimAndUnlock() {
	for ; l.bytes > l.most && len(l.chunks) > 1; l.chunks = l.chunks[1:] {
		l.bytes -= cap(l.chunks[0].records)
		l.lost.absorb(l.chunks[0])
		l.chunks[0] = chunk{}
	}
	counted := max(min(l.bytes, l.most)-minLogBytes, 0) / reserveStep * reserveStep
	grown := counted - l.reserved
	l.reserved = counted
	l.mu.Unlock()
	if grown != 0 {
		l.reserve(int64(grown)) // may evict, for which other writes should not wait
	}
}

func (l *log) addLocked(w Write, hash uint64, now time.Time) {
	r := l.recordForLocked(w, hash)
	c := &l.chunks[len(l.chunks)-1]
	c.last, c.highest = max(c.last, now.Sub(l.born)), max(c.highest, w.Version)
	binary.LittleEndian.PutUint64(r, uint64(c.last))
	binary.LittleEndian.PutUint64(r[8:], max(r.version(), w.Version))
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

func (c *chunk) absorb(other chunk) {
	c.last, c.highest = max(c.last, other.last), max(c.highest, other.highest)
}

func (l *log) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.chunks) == 0
}

// read returns the writes in a window, or nil if there are none. It takes their size from room.
// Writes for which there is no room count as lost.
func (l *log) read(w window, room *int) *pb.Log {
	from := w.from.Sub(l.born)
	chunks, lost := l.since(from, room)
	part := &pb.Log{}
	if lost.last >= w.needed.Sub(l.born) {
		part.Lost = lost.highest
	}
	for _, c := range chunks {
		for r := record(c.records); len(r) > 0; r = r[headBytes+len(r.key()):] {
			if r.at() >= from {
				part.Writes = append(part.Writes, &pb.Write{Key: r.key(), Version: r.version(), Prefix: r.isPrefix()})
			}
		}
	}
	if part.Lost == 0 && len(part.Writes) == 0 {
		return nil
	}
	return part
}

// each calls do with the records from a time on. It returns the time of the last one that was
// forgotten, and false if none was.
func (l *log) each(from time.Time, do func(r record, at time.Time)) (lostAt time.Time, lost bool) {
	room := math.MaxInt
	chunks, _ := l.since(from.Sub(l.born), &room)
	for _, c := range chunks {
		for r := record(c.records); len(r) > 0; r = r[headBytes+len(r.key()):] {
			if at := l.born.Add(r.at()); !at.Before(from) {
				do(r, at)
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.born.Add(l.lost.last), l.lost.highest != 0
}

// since returns the newest chunks from a time on that fit into room, and what is missing of them.
func (l *log) since(from time.Duration, room *int) (chunks []chunk, lost chunk) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.chunks)
	for ; i > 0 && l.chunks[i-1].last >= from && len(l.chunks[i-1].records) <= *room; i-- {
		*room -= len(l.chunks[i-1].records)
	}
	lost = l.lost
	for _, c := range l.chunks[:i] {
		lost.absorb(c)
	}
	if chunks = slices.Clone(l.chunks[i:]); len(chunks) > 0 {
		newest := &chunks[len(chunks)-1]
		newest.records = slices.Clone(newest.records)
	}
	return chunks, lost
}
