package journal

import (
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// maxClosed is how many closed groups are remembered by name. Beyond that, any group that was not
// open here throughout may be among them, so returning members drop more entries.
const maxClosed = 4096

// Closed is what remains of the journals of closed groups. They count as lost, also if a group is
// made again. A group without writes leaves nothing. The zero value is empty. Its methods may be
// called concurrently.
type Closed struct {
	mu      sync.Mutex         // guards following
	byHash  map[uint64]remains // by the hash of the name
	unnamed remains            // those for which there was no room
}

type remains struct {
	name    string
	last    time.Time // of its last write
	highest uint64    // the highest version
}

func (l *remains) absorb(other remains) {
	l.highest = max(l.highest, other.highest)
	if other.last.After(l.last) {
		l.last = other.last
	}
}

// Add notes that the journal of a closed group has lost writes. hash is that of its name.
func (c *Closed) Add(hash uint64, name string, highest uint64, last time.Time) {
	added := remains{name: name, last: last, highest: highest}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byHash == nil {
		c.byHash = make(map[uint64]remains)
	}
	added.absorb(c.byHash[hash])
	c.byHash[hash] = added
	if len(c.byHash) <= maxClosed {
		return
	}
	oldest := added
	for other, l := range c.byHash {
		if l.last.Before(oldest.last) {
			hash, oldest = other, l
		}
	}
	c.unnamed.absorb(oldest)
	delete(c.byHash, hash)
}

// IsEmpty reports whether no closed group has had a write.
func (c *Closed) IsEmpty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byHash) == 0
}

// Read returns the journals with writes from a time on. If names are forgotten, any of the asker's
// groups may be among them, unless wasOpen says that it has been open here since before that time.
func (c *Closed) Read(needed time.Time, askerGroups []uint64, wasOpen func(hash uint64) bool) (parts []*pb.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for hash, l := range c.byHash {
		if !l.last.Before(needed) {
			parts = append(parts, &pb.Log{Group: hash, Lost: l.highest})
		}
	}
	if c.unnamed.last.Before(needed) {
		return parts
	}
	for _, hash := range askerGroups {
		if !wasOpen(hash) {
			parts = append(parts, &pb.Log{Group: hash, Lost: c.unnamed.highest})
		}
	}
	return parts
}

// Ages returns for each closed group how long ago its last write was recorded. The empty name
// stands for groups whose names are forgotten.
func (c *Closed) Ages(now time.Time) map[string]time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	ages := make(map[string]time.Duration, len(c.byHash))
	for _, l := range c.byHash {
		ages[l.name] = now.Sub(l.last)
	}
	if c.unnamed.highest != 0 {
		ages[""] = now.Sub(c.unnamed.last)
	}
	return ages
}
