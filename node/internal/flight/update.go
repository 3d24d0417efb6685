package flight

import (
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// State identifies what a node knows of a key. It changes with each write of the key, and with
// each change of the entry that the store holds.
type State struct {
	held    uint64 // the version of the entry in the store; 0 if there is none
	written uint64 // the version of the last write
}

// State returns the state of a key.
func (t *Table) State(hash uint64, key string) State {
	s := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	return t.stateLocked(s, hash, key)
}

func (t *Table) stateLocked(s *shard, hash uint64, key string) State {
	state := State{written: t.minVersionLocked(s, hash, key)}
	if held, ok := t.cfg.Store.Get(key); ok {
		state.held = held.Version
	}
	return state
}

// InvalidateIf is Invalidate for a write that was decided from a state of the key. If the key has
// another state by now, it does nothing, and returns false.
func (t *Table) InvalidateIf(hash uint64, key string, from State, version uint64, write func(version uint64)) (uint64, bool) {
	s := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.stateLocked(s, hash, key) != from {
		return 0, false
	}
	version, _ = t.invalidateLocked(s, hash, key, version, write)
	return version, true
}

// IsAfter reports whether the last write of the key has a version.
func (s State) IsAfter(version uint64) bool { return s.written == version }

// MarkOf returns the lru.Entry.Mark of a value that was written.
func MarkOf(flags, touched uint32) uint64 { return uint64(touched)<<32 | uint64(flags) }

// FlagsOf returns what MarkOf was given for an entry. The Mark of what was loaded means something
// else, so both are 0 for that.
func FlagsOf(e *lru.Entry) (flags, touched uint32) {
	if !hlc.IsWrite(e.Version) {
		return 0, 0
	}
	return uint32(e.Mark), uint32(e.Mark >> 32)
}
