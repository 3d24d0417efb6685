package memcached

import (
	"errors"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// A counter counts something that the command stats tells.
type counter uint8

const (
	getHits counter = iota
	getMisses
	stores
	casHits
	casMisses
	casConflicts
	touches
	touchHits
	touchMisses
	deleteHits
	deleteMisses
	incrHits
	incrMisses
	decrHits
	decrMisses
	flushes
	bytesWritten
	numCounters
)

// counterNames are memcached's.
var counterNames = [numCounters]string{
	"get_hits", "get_misses", "cmd_set", "cas_hits", "cas_misses", "cas_badval", "cmd_touch", "touch_hits", "touch_misses",
	"delete_hits", "delete_misses", "incr_hits", "incr_misses", "decr_hits", "decr_misses", "cmd_flush", "bytes_written",
}

// countShards is the number of counts that the connections of a server share. If they all used the
// same ones, processors would wait for each other.
const countShards = 16

// counts are the counters of some connections.
type counts struct {
	values [numCounters]atomic.Uint64
	_      [64]byte // keeps the next counts out of this one's cache line
}

func (c *counts) add(which counter, n int) { c.values[which].Add(uint64(n)) }

// countHit counts a command that needs a key, as a hit, or as a miss, whose counter is the next
// one.
func (c *counts) countHit(hits counter, err error) {
	if isMissing(err) {
		hits++
	}
	c.add(hits, 1)
}

// Count returns how often something was counted since the server was made.
func (s *Server) count(which counter) (sum uint64) {
	for i := range s.counts {
		sum += s.counts[i].values[which].Load()
	}
	return sum
}

func hitsOf(op node.UpdateOp) counter {
	if op == node.Increment {
		return incrHits
	}
	return decrHits
}

// stats answers stats. What it tells of items is what this member holds, and not the cluster.
func (c *conn) stats(args [][]byte) {
	if len(args) > 0 {
		c.statsOf(string(args[0]))
		return
	}
	s, group := c.server, c.server.cfg.Cache.Stats()
	s.mu.Lock()
	open, accepted, refused := len(s.conns), s.accepted, s.refused
	s.mu.Unlock()
	now := time.Now()
	c.stat("pid", uint64(os.Getpid()))
	c.stat("uptime", uint64(now.Sub(s.started)/time.Second))
	c.stat("time", uint64(now.Unix()))
	c.reply("STAT version " + version)
	c.stat("pointer_size", strconv.IntSize)
	c.stat("max_connections", uint64(s.cfg.MaxConns))
	c.stat("curr_connections", uint64(open))
	c.stat("total_connections", accepted)
	c.stat("rejected_connections", refused)
	c.stat("cmd_get", s.count(getHits)+s.count(getMisses))
	for which, name := range counterNames {
		c.stat(name, s.count(counter(which)))
	}
	c.stat("limit_maxbytes", uint64(group.MaxBytes))
	c.stat("threads", uint64(runtime.GOMAXPROCS(0)))
	c.stat("bytes", uint64(group.Owned.Bytes+group.Hot.Bytes))
	c.stat("curr_items", uint64(group.Owned.Entries+group.Hot.Entries))
	c.stat("evictions", group.Evictions)
	c.statsOfWrites(group)
	c.reply("END")
}

// statsOfWrites tells of the group's writes on this member, by any protocol. memcached has no
// such names, and its clients accept any.
func (c *conn) statsOfWrites(group node.GroupStats) {
	c.stat("writes", group.Writes)
	c.stat("write_errors", group.WriteErrors)
	c.stat("write_time_us", uint64(group.WriteSeconds.Sum.Microseconds()))
	c.stat("revocations", group.Revocations)
	c.stat("lease_waits", group.LeaseWaits)
}

// statsOf answers stats with an argument. memcached's slabs do not exist here, so there is nothing
// to tell of them.
func (c *conn) statsOf(what string) {
	switch what {
	case "items", "slabs", "sizes", "conns", "settings":
		c.reply("END")
	default:
		c.reply(unknownCommand)
	}
}

func (c *conn) stat(name string, value uint64) {
	c.reply("STAT " + name + " " + strconv.FormatUint(value, 10))
}

// countStore counts a storage command.
func (c *counts) countStore(cas bool, err error) {
	c.add(stores, 1)
	switch {
	case !cas:
	case errors.Is(err, node.ErrConflict):
		c.add(casConflicts, 1)
	default:
		c.countHit(casHits, err)
	}
}

func isMissing(err error) bool { return errors.Is(err, node.ErrNotFound) }
