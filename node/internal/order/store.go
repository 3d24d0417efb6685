package order

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Store applies writes to what one member holds of a group. Its methods may be called concurrently.
// Those that return a bool report whether the member sees the write for the first time.
type Store struct {
	Cache   *lru.Cache
	Flights *flight.Table
	Clock   *hlc.Clock
	Hash    func(key string) uint64

	// Entry returns what the Cache keeps of the value of a Set. It fails with a *Refusal.
	Entry func(hash uint64, set transport.Request) (lru.Entry, error)

	// IsClosed reports whether the member must store nothing any more.
	IsClosed func() bool

	// Log is called after a write was applied for the first time. prefix says that it has removed
	// all keys that begin with key.
	Log func(key string, version uint64, prefix bool)
}

// ErrSuperseded means that a member knows something as new of a key already.
var ErrSuperseded = &Refusal{transport.Superseded, "something as new is known of the key"}

// Set stores the value of another member's Set, and returns its version. If the Set has none, this
// member issues one. Otherwise Set fails with ErrSuperseded if the member knows something as new.
func (s *Store) Set(hash uint64, r *transport.Request) (version uint64, first bool, err error) {
	e, err := s.Entry(hash, *r)
	if err != nil {
		return 0, false, err
	}
	if r.Version == 0 {
		version, first = s.Flights.Set(hash, r.Key, e)
		s.Log(r.Key, version, false)
		return version, first, nil
	}
	if e.Version = r.Version; !s.Flights.PutIfNewer(hash, r.Key, e) {
		return 0, false, ErrSuperseded
	}
	if r.Sent > 0 { // else it is a copy of an earlier write
		s.Log(r.Key, r.Version, false)
	}
	return r.Version, true, nil
}

// Remove forgets a key because of a write with a version, unless this member owns a value as new. A
// hot copy as new goes: it may be of a concurrent write with the same version. The result is the
// version, or a newer one if something newer was loaded. If the version is 0, this member issues
// one.
func (s *Store) Remove(hash uint64, key string, version uint64) (uint64, bool) {
	issued, first := s.Flights.Invalidate(hash, key, version, func(version uint64) {
		if held, ok := s.Cache.Peek(key); !ok || held.Version < version || held.Version == version && held.Kind == lru.Hot {
			s.Cache.Remove(key)
		}
	})
	if first {
		s.Log(key, cmp.Or(version, issued), false)
	}
	return issued, first
}

// Learn applies a write from another member's log: see flight.Table.Learn.
func (s *Store) Learn(key string, version uint64) bool {
	first := s.Flights.Learn(s.Hash(key), key, version)
	if first {
		s.Log(key, version, false)
	}
	return first
}

// Purge forgets every key. It keeps values that were Set with a newer version, because a purge may
// arrive late. It returns the version of the purge, or a newer one if it knows of newer writes. If
// the version is 0, everything goes.
func (s *Store) Purge(version uint64) (uint64, bool) {
	first, overtaken := s.Flights.InvalidateAll(version, s.Cache.Purge)
	if first {
		s.Log("", version, true)
	}
	if !overtaken {
		return version, first
	}
	old := func(held lru.Entry) bool { return held.Version < version || !hlc.IsWrite(held.Version) }
	for key := range s.Cache.All() {
		s.Flights.DropIf(s.Hash(key), key, old)
	}
	return s.Clock.NowWrite(), first
}

// RemovePrefix forgets all keys that begin with a prefix. It returns a version that is above those
// of all entries that this member holds. It waits like AwaitRoom.
func (s *Store) RemovePrefix(ctx context.Context, prefix string, version uint64) (uint64, bool, error) {
	for {
		if first, ok := s.Flights.InvalidatePrefix(prefix, version); ok {
			if first {
				s.Log(prefix, version, true)
			}
			return s.Clock.NowWrite(), first, nil
		}
		if err := s.AwaitRoom(ctx, prefix); err != nil {
			return 0, false, err
		}
	}
}

// roomPause is how often a removal by prefix checks whether there is room for it.
const roomPause = 250 * time.Millisecond

// AwaitRoom waits until the member can remember one more removal by prefix. It fails if ctx ends
// first, or the member closes.
func (s *Store) AwaitRoom(ctx context.Context, prefix string) error {
	for !s.Flights.HasRoomFor(prefix) {
		switch task.Sleep(ctx, roomPause); {
		case s.IsClosed():
			return &Refusal{NotNow, "the group is closed"}
		case ctx.Err() != nil:
			return fmt.Errorf("too many prefixes were removed in the last minute: %w", ctx.Err())
		}
	}
	return nil
}
