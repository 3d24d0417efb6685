// Package journal records the keys and versions of a group's recent writes, in bounded memory.
package journal

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// Write is a write without its value.
type Write struct {
	Key      string
	Version  uint64
	IsPrefix bool  // it has invalidated all keys that begin with Key
	At       int64 // positive, by a monotonic clock
}

// hash differs for a key and the same prefix. Otherwise their records would displace each other in
// Journal.newest, and alternating writes would not merge.
func (w Write) hash() uint64 {
	hash := xxhash.Sum64String(w.Key)
	if w.IsPrefix {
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

	// chunksPerJournal is how many chunks a full journal has. It forgets one chunk at a time.
	chunksPerJournal = 8

	// headBytes is what a record takes besides its key: time, version, and the key's length with a
	// bit for IsPrefix.
	headBytes = 8 + 8 + 4
)

// Journal has the last writes of a group, and forgets the oldest ones if it is full. Its methods
// may be called concurrently. Those that change it return by how many bytes its share of the
// group's budget has grown.
//
// The newest chunk has one record for each key, with the highest version and the last time. So keys
// that are written all the time, such as counters, do not fill the journal.
type Journal struct {
	mu       sync.Mutex        // guards following
	most     int               // bytes
	chunks   []chunk           // the oldest first
	newest   map[uint64]uint32 // by Write.hash, the offsets in the last chunk; nil if that has ended
	bytes    int               // of the chunks and of newest
	reserved int               // its share of the budget
	last     int64             // the time of the last write
	lost     int64             // the time of the last write that no chunk has any more
}

// chunk has the writes of a span of time, without pointers that the garbage collector must look at.
type chunk struct {
	records []byte
	last    int64
}

// record is a record of a chunk, and all that follow it.
type record []byte

func (r record) at() int64       { return int64(binary.LittleEndian.Uint64(r)) }
func (r record) version() uint64 { return binary.LittleEndian.Uint64(r[8:]) }
func (r record) isPrefix() bool  { return r[16]&1 == 1 }
func (r record) key() []byte     { return r[headBytes:][:binary.LittleEndian.Uint32(r[16:])>>1] }

// New returns an empty journal of at most some bytes.
func New(bytes int) *Journal { return &Journal{most: bytes} }

// Add records a write.
func (j *Journal) Add(w Write) (grown int) {
	hash := w.hash()
	j.mu.Lock()
	defer j.mu.Unlock()
	r := j.recordForLocked(w, hash)
	j.last = max(j.last, w.At)
	j.chunks[len(j.chunks)-1].last = j.last
	binary.LittleEndian.PutUint64(r, uint64(j.last))
	binary.LittleEndian.PutUint64(r[8:], max(r.version(), w.Version))
	return j.trimLocked()
}

// recordForLocked returns the record for a key in the newest chunk. It adds one if there is none.
func (j *Journal) recordForLocked(w Write, hash uint64) record {
	if offset, ok := j.newest[hash]; ok {
		r := record(j.chunks[len(j.chunks)-1].records[offset:])
		if r.isPrefix() == w.IsPrefix && string(r.key()) == w.Key {
			return r
		}
	}
	if j.newest == nil || len(j.chunks[len(j.chunks)-1].records) >= j.most/chunksPerJournal {
		j.endChunkLocked()
		j.chunks = append(j.chunks, chunk{})
		j.newest = make(map[uint64]uint32)
	}
	c := &j.chunks[len(j.chunks)-1]
	offset, before := len(c.records), cap(c.records)+len(j.newest)*offsetBytes
	length := uint32(len(w.Key)) << 1
	if w.IsPrefix {
		length |= 1
	}
	c.records = binary.LittleEndian.AppendUint32(append(c.records, make([]byte, 16)...), length)
	c.records = append(c.records, w.Key...)
	j.newest[hash] = uint32(offset)
	j.bytes += cap(c.records) + len(j.newest)*offsetBytes - before
	return c.records[offset:]
}

func (j *Journal) endChunkLocked() {
	j.bytes -= len(j.newest) * offsetBytes
	j.newest = nil
}

// Resize changes the byte limit, and forgets the oldest writes that do not fit.
func (j *Journal) Resize(bytes int) (grown int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.most = bytes
	return j.trimLocked()
}

func (j *Journal) trimLocked() (grown int) {
	for j.bytes > j.most {
		if len(j.chunks) == 1 {
			j.endChunkLocked()
		}
		j.bytes -= cap(j.chunks[0].records)
		j.lost = j.chunks[0].last
		j.chunks = slices.Delete(j.chunks, 0, 1)
	}
	counted := max(j.bytes-minBytes, 0) / reserveStep * reserveStep
	grown = counted - j.reserved
	j.reserved = counted
	return grown
}

// Last returns the time of the last write, or 0.
func (j *Journal) Last() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.last
}

// Since returns the writes from a time on, and the time of the last forgotten write, or 0.
func (j *Journal) Since(from int64) (writes iter.Seq[Write], lost int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	chunks := slices.DeleteFunc(slices.Clone(j.chunks), func(c chunk) bool { return c.last < from })
	if last := len(chunks) - 1; last >= 0 { // only its records change
		chunks[last].records = slices.Clone(chunks[last].records)
	}
	return func(yield func(Write) bool) {
		for _, c := range chunks {
			for r := record(c.records); len(r) > 0; r = r[headBytes+len(r.key()):] {
				if r.at() >= from && !yield(Write{string(r.key()), r.version(), r.isPrefix(), r.at()}) {
					return
				}
			}
		}
	}, j.lost
}
