package order

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Store applies writes to one member's entries of a group. Its methods may be called concurrently.
type Store struct {
	Cache     *lru.Cache
	KeyState  *keystate.Table
	Clock     *hlc.Clock
	Expiry    *expiry.Policy
	Sizes     *meter.Sizes
	Origin    *origin.Origin // nil if the group has none
	Authority *authority.Node

	// Record adds a write to the journal. If isPrefix is true, it has invalidated all keys that
	// begin with key.
	Record func(key string, version uint64, isPrefix bool)

	Refusals      *meter.Refusals
	MaxKeyBytes   int
	MaxValueBytes int
	MaxBytesName  string // the name of the Cache's size setting, for error messages
}

// Hash returns the hash of a key.
func (s *Store) Hash(key string) uint64 { return s.KeyState.Hash(key) }

// entry converts a value to a cache entry. It returns a *message.Refusal if it cannot be stored.
func (s *Store) entry(hash uint64, key string, value *message.Entry) (lru.Entry, error) {
	if err := origin.CheckSize("value", len(value.Data), s.MaxValueBytes); err != nil {
		s.Refusals.LongValue(key, s.MaxValueBytes)
		return lru.Entry{}, &message.Refusal{Code: transport.TooLarge, Text: err.Error()}
	}
	s.Sizes.Note(hash, len(value.Data))

	// If the value has no version yet, any write version as a placeholder gives the right layout.
	e := lru.Entry{Value: value.Data, Version: cmp.Or(value.Version, hlc.NextWrite(0))}
	life, ok := s.Expiry.Receive(value.Sent, e.Version)
	if !ok || !s.Expiry.Apply(life, &e) {
		return e, &message.Refusal{Code: transport.BadRequest, Text: "the value has expired, or its TTL is invalid"}
	}
	if !s.Cache.Fits(key, e) {
		s.Refusals.NoRoom(key, len(value.Data), s.Cache.MaxBytes())
		text := fmt.Sprintf("%v: a value of %d bytes does not fit in %s (%d bytes)",
			origin.ErrTooLarge, len(value.Data), s.MaxBytesName, s.Cache.MaxBytes())
		return e, &message.Refusal{Code: transport.TooLarge, Text: text}
	}

	// Storing a stale value would evict fresh values, which are worth more unless the origin fails.
	if life.IsStale() && s.Cache.IsShort() && !s.Origin.Fails() {
		if _, held := s.Cache.Peek(key); !held {
			return e, &message.Refusal{Code: transport.NotCached, Text: "not enough free memory to store a stale value"}
		}
	}
	return e, nil
}

// Put stores a value that has a version, without a record in the journal. It fails with
// message.ErrSuperseded if the member already knows the same or a newer version of the key, and
// with message.ErrUnproven if a write may have replaced the value in transit.
func (s *Store) Put(hash uint64, key string, value *message.Entry, transit keystate.Transit) error {
	e, err := s.entry(hash, key, value)
	if err != nil {
		return err
	}
	e.Version = value.Version
	switch s.KeyState.Receive(hash, key, e, transit) {
	case keystate.Held:
		return nil
	case keystate.Unproven:
		return message.ErrUnproven
	default:
		return message.ErrSuperseded
	}
}

// Set applies another member's write of a value. It fails like Put.
func (s *Store) Set(hash uint64, w *message.Propagation) error {
	s.Record(w.Key, w.Version, false) // even a write that is refused has replaced the older values
	return s.Put(hash, w.Key, &w.Entry, keystate.Transit{Checked: w.Checked})
}

// Remove invalidates a key as of a version, unless this member owns a value that is at least as
// new. A copy with the same version is dropped, because it may be from a concurrent write. If the
// version is 0, this member issues one.
func (s *Store) Remove(hash uint64, key string, version uint64) {
	issued, first := s.KeyState.Invalidate(hash, key, version, func(version uint64) {
		held, ok := s.Cache.Peek(key)
		isConcurrentCopy := held.Version == version && held.Kind == lru.Hot
		if !ok || held.Version < version || isConcurrentCopy {
			s.Cache.Remove(key)
		}
	})
	if first {
		s.Record(key, cmp.Or(version, issued), false)
	}
}

// Purge invalidates all keys. It keeps values that were Set with a newer version, because a purge
// may arrive late. It returns the version of the purge, or a newer version if it knows of newer
// writes. If version is 0, it drops all values.
func (s *Store) Purge(version uint64) uint64 {
	overtaken := s.KeyState.InvalidateAll(version, s.Cache.Purge)
	if version != 0 { // also if it is repeated: a member may have been excluded without it
		s.Record("", version, true)
	}
	if !overtaken {
		return version
	}
	old := func(held lru.Entry) bool { return held.Version < version || !hlc.IsWrite(held.Version) }
	for key := range s.Cache.All() {
		s.KeyState.DropIf(s.Hash(key), key, old)
	}
	return s.Clock.NowWrite()
}

// RemovePrefix invalidates all keys that begin with prefix, and returns a version higher than that
// of any local entry. If the table of invalidated prefixes is full, it blocks in AwaitRoom.
func (s *Store) RemovePrefix(ctx context.Context, prefix string, version uint64) (uint64, error) {
	for {
		if _, ok := s.KeyState.Prefixes.Invalidate(prefix, version); ok {
			s.Record(prefix, version, true) // also if it is repeated, as in Purge
			return s.Clock.NowWrite(), nil
		}
		if err := s.AwaitRoom(ctx, prefix); err != nil {
			return 0, err
		}
	}
}

// roomCheckEvery is the polling interval of AwaitRoom.
const roomCheckEvery = 250 * time.Millisecond

// AwaitRoom waits until the member can remember one more invalidation by prefix. It fails if ctx
// ends first, or the member closes.
func (s *Store) AwaitRoom(ctx context.Context, prefix string) error {
	for !s.KeyState.Prefixes.HasRoomFor(prefix) {
		task.Sleep(ctx, roomCheckEvery)
		switch {
		case s.KeyState.IsSealed():
			return errClosed
		case ctx.Err() != nil:
			return fmt.Errorf("too many prefix invalidations in the last minute: %w", ctx.Err())
		}
	}
	return nil
}
