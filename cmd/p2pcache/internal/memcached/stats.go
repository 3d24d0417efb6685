package memcached

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// version is the release of memcached whose commands there are. Some clients look at it to choose
// their commands, and some crash on anything but three numbers.
const version = "1.6.18"

// A counter counts something that the command stats tells. That of misses follows that of hits.
type counter uint8

const (
	getHits counter = iota
	getMisses
	getsUnavailable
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

// counterNames are memcached's, except for get_unavailable.
var counterNames = [numCounters]string{
	"get_hits", "get_misses", "get_unavailable",
	"cmd_set", "cas_hits", "cas_misses", "cas_badval", "cmd_touch", "touch_hits", "touch_misses",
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

// countCommand counts a command that has run.
func (c *counts) countCommand(cmd *command) {
	switch cmd.verb {
	case verbGetAndTouch:
		c.add(touches, 1)
		c.countGet(cmd.err)
	case verbGet:
		c.countGet(cmd.err)
	case verbStore:
		c.countStore(cmd)
	case verbTouch:
		c.add(touches, 1)
		c.countHit(touchHits, cmd.err)
	case verbDelete:
		c.countHit(deleteHits, cmd.err)
	case verbCount:
		if cmd.update.Op == node.Increment {
			c.countHit(incrHits, cmd.err)
		} else {
			c.countHit(decrHits, cmd.err)
		}
	case verbFlush:
		c.add(flushes, 1)
	}
}

func (c *counts) countGet(err error) {
	if err != nil && isUnknown(err) {
		c.add(getsUnavailable, 1)
	} else {
		c.countHit(getHits, err)
	}
}

func (c *counts) countStore(cmd *command) {
	c.add(stores, 1)
	switch {
	case cmd.update.CAS == 0:
	case errors.Is(cmd.err, node.ErrConflict):
		c.add(casConflicts, 1)
	default:
		c.countHit(casHits, cmd.err)
	}
}

// countHit counts a command that needs a key. One that fails counts as a miss.
func (c *counts) countHit(hits counter, err error) {
	if err != nil {
		hits++
	}
	c.add(hits, 1)
}

// total returns how often something was counted since the last reset.
func (s *Server) total(which counter) (sum uint64) {
	for i := range s.counts {
		sum += s.counts[i].values[which].Load()
	}
	return sum
}

// stat is one figure in the reply to stats.
type stat struct{ name, value string }

func newStat(name string, value any) stat { return stat{name, fmt.Sprint(value)} }

// stats answers stats, whose subject may be empty. It returns false if it knows no such subject.
func (s *Server) stats(subject string) (stats []stat, ok bool) {
	switch subject {
	case "":
		return s.generalStats(), true
	case "settings":
		return s.settings(), true
	case "reset":
		s.resetStats()
		return nil, true
	case "sizes_enable", "sizes_disable":
		return []stat{{"sizes_status", "disabled"}}, true
	case "items", "slabs", "sizes", "conns", "cachedump": // slabs do not exist, and keys are not listed
		return nil, true
	}
	return nil, false
}

// generalStats tells of what this member holds, and not of the cluster.
func (s *Server) generalStats() []stat {
	group, now := s.cfg.Cache.Stats(), time.Now()
	s.mu.Lock()
	open, accepted, refused, before := len(s.conns), s.accepted, s.refused, s.atReset
	s.mu.Unlock()
	stats := []stat{
		newStat("pid", os.Getpid()),
		newStat("uptime", int64(now.Sub(s.started)/time.Second)),
		newStat("time", now.Unix()),
		newStat("version", version),
		newStat("pointer_size", strconv.IntSize),
		newStat("max_connections", s.cfg.MaxConns),
		newStat("curr_connections", open),
		newStat("total_connections", accepted),
		newStat("rejected_connections", refused),
		newStat("cmd_get", s.total(getHits)+s.total(getMisses)+s.total(getsUnavailable)),
	}
	for which, name := range counterNames {
		stats = append(stats, newStat(name, s.total(counter(which))))
	}
	return append(stats,
		newStat("limit_maxbytes", group.MaxBytes),
		newStat("threads", runtime.GOMAXPROCS(0)),
		newStat("bytes", group.Owned.Bytes+group.Hot.Bytes),
		newStat("curr_items", group.Owned.Entries+group.Hot.Entries),
		newStat("evictions", group.Evictions-before.Evictions),

		// These count the group's writes by any protocol. memcached has no such names, and its
		// clients accept any.
		newStat("writes", group.Writes-before.Writes),
		newStat("write_errors", group.WriteErrors-before.WriteErrors),
		newStat("write_time_us", (group.WriteSeconds.Sum-before.WriteSeconds.Sum).Microseconds()),
		newStat("revocations", group.Revocations-before.Revocations),
		newStat("lease_waits", group.LeaseWaits-before.LeaseWaits),
	)
}

// settings returns those of memcached's settings that have a meaning here.
func (s *Server) settings() []stat {
	yesOrNo := map[bool]string{true: "yes", false: "no"}
	return []stat{
		newStat("maxbytes", s.cfg.Cache.Stats().MaxBytes),
		newStat("maxconns", s.cfg.MaxConns),
		newStat("evictions", "on"),
		newStat("num_threads", runtime.GOMAXPROCS(0)),
		newStat("cas_enabled", "yes"),
		newStat("binding_protocol", "auto-negotiate"),
		newStat("auth_enabled_sasl", yesOrNo[s.hasLogin()]),
		newStat("auth_enabled_ascii", yesOrNo[s.hasLogin()]),
		newStat("item_size_max", s.cfg.MaxValueBytes),
		newStat("lru_crawler", "no"),
		newStat("flush_enabled", "yes"),
		newStat("dump_enabled", "no"),
		newStat("ssl_enabled", yesOrNo[s.cfg.TLS != nil]),
	}
}

// resetStats makes the counters of stats begin at 0. The node's metrics stay as they are.
func (s *Server) resetStats() {
	for i := range s.counts {
		for which := range numCounters {
			s.counts[i].values[which].Store(0)
		}
	}
	group := s.cfg.Cache.Stats()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted, s.refused, s.atReset = 0, 0, group
}
