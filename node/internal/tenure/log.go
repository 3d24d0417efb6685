package tenure

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// Write is a write without its value.
type Write struct {
	Key     string
	Version uint64
	Prefix  bool // it has removed all keys that begin with Key
}

// LogBytes returns the size of the log for a group with a memory budget.
func LogBytes(maxBytes int64) int { return int(min(max(maxBytes/16, 1<<20), 16<<20)) }

const (
	// chunkBytes is the size from which a chunk takes no further record.
	chunkBytes = 16 << 10

	// headBytes is what a record takes besides its key: time, version, and the key's length with a
	// bit for Prefix.
	headBytes = 8 + 8 + 4
)

// log has the last writes of a group. It forgets the oldest ones if it is full. Its methods may be
// called concurrently.
type log struct {
	most int
	born time.Time // the times of records count from it

	mu     sync.Mutex // guards following
	chunks []chunk    // the oldest first
	bytes  int
	lost   chunk // without records: what was forgotten
}

// chunk has records without pointers, which the garbage collector need not look at. Records are
// only appended, so a copy of a chunk can be read without the lock.
type chunk struct {
	records []byte
	last    time.Duration // the time of its last record
	highest uint64        // the highest version
}

func (l *log) add(w Write, now time.Time) {
	length := uint32(len(w.Key)) << 1
	if w.Prefix {
		length |= 1
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.chunks); n == 0 || len(l.chunks[n-1].records) >= chunkBytes {
		l.chunks = append(l.chunks, chunk{})
	}
	c := &l.chunks[len(l.chunks)-1]
	before := cap(c.records)
	c.last, c.highest = max(c.last, now.Sub(l.born)), max(c.highest, w.Version)
	c.records = binary.LittleEndian.AppendUint64(c.records, uint64(c.last))
	c.records = binary.LittleEndian.AppendUint64(c.records, w.Version)
	c.records = append(binary.LittleEndian.AppendUint32(c.records, length), w.Key...)
	for l.bytes += cap(c.records) - before; l.bytes > l.most && len(l.chunks) > 1; l.chunks = l.chunks[1:] {
		l.bytes -= cap(l.chunks[0].records)
		l.lost.absorb(l.chunks[0])
		l.chunks[0] = chunk{}
	}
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
		for rest := c.records; len(rest) > 0; {
			at, length := time.Duration(binary.LittleEndian.Uint64(rest)), binary.LittleEndian.Uint32(rest[16:])
			end := headBytes + length>>1
			if at >= from {
				part.Writes = append(part.Writes, &pb.Write{Key: rest[headBytes:end], Version: binary.LittleEndian.Uint64(rest[8:]), Prefix: length&1 == 1})
			}
			rest = rest[end:]
		}
	}
	if part.Lost == 0 && len(part.Writes) == 0 {
		return nil
	}
	return part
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
	return append(chunks, l.chunks[i:]...), lost
}
