package tenure

import (
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// maxClosed is how many closed groups are remembered by name.
const maxClosed = 4096

// closedLogs is what remains of the logs of closed groups. They count as lost, also if a group is
// made again. A group without writes leaves nothing. The zero value is empty. Its methods may be
// called concurrently.
type closedLogs struct {
	mu      sync.Mutex           // guards following
	byHash  map[uint64]closedLog // by the hash of the name
	unnamed closedLog            // those for which there was no room
}

type closedLog struct {
	name    string
	last    time.Time // of its last write
	highest uint64    // the highest version
}

func (l *closedLog) absorb(other closedLog) {
	l.highest = max(l.highest, other.highest)
	if other.last.After(l.last) {
		l.last = other.last
	}
}

func (c *closedLogs) add(hash uint64, added closedLog) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byHash == nil {
		c.byHash = make(map[uint64]closedLog)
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

func (c *closedLogs) isEmpty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byHash) == 0
}

// readClosed returns the logs of the closed groups with writes from a time on. If it has forgotten
// names, any of the asker's groups may be among them, unless it has been open here all the while.
func (n *Node) readClosed(needed time.Time, askerGroups []uint64) (logs []*pb.Log) {
	c := &n.closed
	c.mu.Lock()
	defer c.mu.Unlock()
	for hash, l := range c.byHash {
		if !l.last.Before(needed) {
			logs = append(logs, &pb.Log{Group: hash, Lost: l.highest})
		}
	}
	if c.unnamed.last.Before(needed) {
		return logs
	}
	for _, hash := range askerGroups {
		if g, ok := n.group(hash); !ok || !g.Opened().Before(needed) {
			logs = append(logs, &pb.Log{Group: hash, Lost: c.unnamed.highest})
		}
	}
	return logs
}

// ClosedLogs returns for each closed group how long ago its last write was logged. The empty name
// stands for groups whose names are forgotten.
func (n *Node) ClosedLogs() map[string]time.Duration {
	c, now := &n.closed, n.now()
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
