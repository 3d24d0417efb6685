package order

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Store applies writes to what one member holds of a group. Its methods may be called concurrently.
// Those that return a bool report whether the member sees the write for the first time.
type Store struct {
	Cache    *lru.Cache
	KeyState *keystate.Table
	Clock    *hlc.Clock
	Expiry   *expiry.Policy
	Sizes    *meter.Sizes
	Origin   *origin.Origin // nil if the group has none
	Tenure   *tenure.Group  // has the log; nil if nobody will ever read that

	Refusals      *meter.Refusals
	MaxValueBytes int
	MaxBytesName  string // what messages call the size of the Cache
}

// Hash returns the hash of a key.
func (s *Store) Hash(key string) uint64 { return s.KeyState.Hash(key) }

// Log logs a write that was applied for the first time. prefix says that it has removed all keys
// that begin with key.
func (s *Store) Log(key string, version uint64, prefix bool) {
	if s.Tenure != nil {
		s.Tenure.Log(tenure.Write{Key: key, Version: version, Prefix: prefix})
	}
}

// entry returns what the Cache keeps of the value of a Set. It fails with a *Refusal.
func (s *Store) entry(hash uint64, r *transport.Request) (e lru.Entry, _ error) {
	if err := origin.CheckSize("value", len(r.Value), s.MaxValueBytes); err != nil {
		s.Refusals.LongValue(r.Key, s.MaxValueBytes)
		return e, &Refusal{transport.TooLarge, err.Error()}
	}
	s.Sizes.Note(hash, len(r.Value))
	e = lru.Entry{Value: r.Value, Version: cmp.Or(r.Version, hlc.NextWrite(0))} // or the one that is issued
	life, ok := s.Expiry.Receive(expiry.Sent{TTL: r.TTL, Flags: r.Flags, Touched: r.Touched, Life: r.Life, Stale: r.Stale}, e.Version)
	if !ok || !s.Expiry.Apply(life, &e) {
		return e, &Refusal{transport.BadRequest, "the life of the value is invalid or over"}
	}
	if !s.Cache.Fits(r.Key, e) {
		s.Refusals.NoRoom(r.Key, len(r.Value), s.Cache.MaxBytes())
		text := fmt.Sprintf("%v: a value of %d bytes does not fit in %s, which is %d", origin.ErrTooLarge, len(r.Value), s.MaxBytesName, s.Cache.MaxBytes())
		return e, &Refusal{transport.TooLarge, text}
	}
	// It would push out fresh values. These are worth more, unless the origin is down.
	if life.IsStale() && s.Cache.IsShort() && !s.Origin.Fails() {
		if _, held := s.Cache.Peek(r.Key); !held {
			return e, &Refusal{transport.NotCached, "no room for a stale value"}
		}
	}
	return e, nil
}

// ErrSuperseded means that a member knows something as new of a key already.
var ErrSuperseded = &Refusal{transport.Superseded, "something as new is known of the key"}

// Set stores the value of another member's Set, and returns its version. If the Set has none, this
// member issues one. Otherwise Set fails with ErrSuperseded if the member knows something as new.
func (s *Store) Set(hash uint64, r *transport.Request) (version uint64, first bool, err error) {
	e, err := s.entry(hash, r)
	if err != nil {
		return 0, false, err
	}
	if r.Version == 0 {
		version, first = s.KeyState.Set(hash, r.Key, e)
		s.Log(r.Key, version, false)
		return version, first, nil
	}
	e.Version = r.Version
	if !s.KeyState.PutIfNewer(hash, r.Key, e) {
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
	issued, first := s.KeyState.Invalidate(hash, key, version, func(version uint64) {
		if held, ok := s.Cache.Peek(key); !ok || held.Version < version || held.Version == version && held.Kind == lru.Hot {
			s.Cache.Remove(key)
		}
	})
	if first {
		s.Log(key, cmp.Or(version, issued), false)
	}
	return issued, first
}

// Learn applies a write from another member's log: see keystate.Table.Learn.
func (s *Store) Learn(key string, version uint64) bool {
	first := s.KeyState.Learn(s.Hash(key), key, version)
	if first {
		s.Log(key, version, false)
	}
	return first
}

// Purge forgets every key. It keeps values that were Set with a newer version, because a purge may
// arrive late. It returns the version of the purge, or a newer one if it knows of newer writes. If
// the version is 0, everything goes.
func (s *Store) Purge(version uint64) (uint64, bool) {
	first, overtaken := s.KeyState.InvalidateAll(version, s.Cache.Purge)
	if first {
		s.Log("", version, true)
	}
	if !overtaken {
		return version, first
	}
	old := func(held lru.Entry) bool { return held.Version < version || !hlc.IsWrite(held.Version) }
	for key := range s.Cache.All() {
		s.KeyState.DropIf(s.Hash(key), key, old)
	}
	return s.Clock.NowWrite(), first
}

// RemovePrefix forgets all keys that begin with a prefix. It returns a version that is above those
// of all entries that this member holds. It waits like AwaitRoom.
func (s *Store) RemovePrefix(ctx context.Context, prefix string, version uint64) (uint64, bool, error) {
	for {
		if first, ok := s.KeyState.InvalidatePrefix(prefix, version); ok {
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
	for !s.KeyState.HasRoomFor(prefix) {
		task.Sleep(ctx, roomPause)
		switch {
		case s.KeyState.IsSealed():
			return errClosed
		case ctx.Err() != nil:
			return fmt.Errorf("too many prefixes were removed in the last minute: %w", ctx.Err())
		}
	}
	return nil
}
