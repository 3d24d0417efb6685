package visibility

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A stand-in is a value that this member has loaded in place of the key's owner. Until that owner
// has heard of it, writes miss it, and only IsOutlived limits its life. That limit ends when the
// value becomes an owned entry, here or on another member:
//
//  1. The owner is slow, so this member loads the key. Its announcement gets no answer.
//  2. The owner's own program invalidates the key.
//  3. The owner crashes, and this member takes over the key.
//
// So a stand-in leaves this member, or survives a change of its owner, only with proof that step 2
// cannot have happened: the owner has answered the announcement with its recent writes, or it was
// already down when the load began.
//
// If the owner is known to run although its port refuses connections, step 2 is likely. Then no
// stand-in is stored until the owner has answered. To protect the origin, that rule holds only for
// the life of one stand-in.

// standIns has the owners in whose place this member has loaded values.
type standIns struct {
	exist atomic.Bool // false if byOwner is empty; changes while mu is held

	mu      sync.Mutex // guards following
	byOwner map[uint64]*standIn
}

// standIn describes the stand-ins for one owner, since the announcement that it has not answered.
type standIn struct {
	view  *peers.View // in which they were loaded
	owner *peers.Peer
	noted time.Time // when the last one was noted, by the clock of the announcements

	first uint64 // none has a lower version, unless a peek has found it

	// keys has the hashes of their keys, or is nil if there are over maxStandInKeys. Other entries
	// of the owner's keys may be waiting for their handoff, and can be most of the store.
	keys map[uint64]bool

	// Loads with higher versions have begun when the owner's address refused connections.
	silentUntil uint64
}

const maxStandInKeys = 1 << 14

func (in *standIn) add(hash uint64) {
	if len(in.keys) == maxStandInKeys {
		in.keys = nil
	}
	if in.keys != nil {
		in.keys[hash] = true
	}
}

func (in *standIn) mayHave(hash uint64) bool { return in.keys == nil || in.keys[hash] }

// NoteStandIn must be called between a load's search and its call of the origin. version is that of
// the load. NoteStandIn reports whether the load's value may be stored.
func (s *Store) NoteStandIn(hash, version uint64) (mayStore bool) {
	if !s.HasOrigin || !s.MayHaveStrays() {
		return true
	}
	v := s.Members.View()
	if !v.IsElsewhere(hash, s.Replicas) {
		return true
	}
	owner := v.Owner(hash)
	if s.Tenure.Unheard(tenure.ID(owner.ID)) == 0 {
		return true
	}
	all := &s.standIns
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byOwner == nil {
		all.byOwner = make(map[uint64]*standIn)
	}
	in := all.byOwner[owner.ID]
	if in == nil || s.unheardOf(in) == 0 {
		in = &standIn{first: version, keys: make(map[uint64]bool)}
		all.byOwner[owner.ID] = in
		all.exist.Store(true)
	}
	in.view, in.owner, in.noted = v, owner, s.Tenure.Now()
	in.first = min(in.first, version)
	in.add(hash)
	if owner.Refusing() == 0 {
		in.silentUntil = s.Clock.Now()
	}
	return !owner.WasBlockedWithin(s.InPlaceFor()) // under the lock, or DropStandIns could miss it
}

// unheardOf returns for how long an owner has not heard of its stand-ins, or 0 if it has.
func (s *Store) unheardOf(in *standIn) time.Duration {
	age := s.Tenure.Now().Sub(in.noted) // first, so that it cannot exceed that of its announcement
	unheard := s.Tenure.Unheard(tenure.ID(in.owner.ID))
	if age > unheard { // that is a later announcement
		return 0
	}
	return unheard
}

// isUnheardStandIn reports whether a value is a stand-in that its owner has not heard of.
func (s *Store) isUnheardStandIn(key string, version uint64) bool {
	all := &s.standIns
	if !all.exist.Load() || hlc.IsWrite(version) {
		return false
	}
	v, hash := s.Members.View(), s.Space.Hash(key)
	if !v.IsElsewhere(hash, s.Replicas) {
		return false
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	in := all.byOwner[v.Owner(hash).ID]
	return in != nil && version >= in.first && s.unheardOf(in) > 0
}

// DropStandIns drops the stand-ins that an owner has not heard of. Call it if that owner is
// blocked, or has lost the writes which would prove them.
func (s *Store) DropStandIns(owner tenure.ID) {
	all := &s.standIns
	all.mu.Lock()
	defer all.mu.Unlock()
	if in := all.byOwner[uint64(owner)]; in != nil && s.unheardOf(in) > 0 {
		s.dropLoaded(in, math.MaxUint64, func(hash uint64) bool { return s.isStandIn(in, hash) })
	}
}

// DropMovedStandIns drops the stand-ins without proof whose keys have moved in the view v. Call it
// after each change of the view, before package tenure learns of that, and before any handoff.
func (s *Store) DropMovedStandIns(v *peers.View) {
	all := &s.standIns
	all.mu.Lock()
	defer all.mu.Unlock()
	for id, in := range all.byOwner {
		unheard := s.unheardOf(in)
		if unheard > 0 {
			s.dropMoved(in, v, s.lastUnproven(in, v, unheard))
		}
		in.view = v
		if now := v.Find(in.owner.Name); unheard == 0 || now == nil || now.ID != id {
			delete(all.byOwner, id)
		}
	}
	all.exist.Store(len(all.byOwner) > 0)
}

// lastUnproven returns the version after which an owner was down, or 0 if it was for all loads.
func (s *Store) lastUnproven(in *standIn, v *peers.View, unheard time.Duration) uint64 {
	successor := v.Find(in.owner.Name)
	hasRestarted := successor != nil && successor.ID != in.owner.ID // acks have only the name
	if !hasRestarted && time.Since(s.Acked(in.owner.Name)) < unheard {
		return math.MaxUint64 // it still gossips, so only a firewall can have refused connections
	}
	if !slices.ContainsFunc(v.RecentlyFailed(), func(p *peers.Failed) bool { return p.ID == in.owner.ID }) {
		return in.silentUntil
	}
	// Gossip has suspected the owner for some time before it has declared it dead.
	return min(in.silentUntil, s.Clock.Before(s.Tenure.Pause()))
}

// dropMoved drops the stand-ins up to a version whose keys have moved in the view v.
func (s *Store) dropMoved(in *standIn, v *peers.View, until uint64) {
	if until < in.first {
		return
	}
	s.dropLoaded(in, until, func(hash uint64) bool {
		return s.isStandIn(in, hash) && (v.Holds(hash, s.Replicas) || v.Owner(hash).ID != in.owner.ID)
	})
}

// isStandIn reports whether a loaded value of the keys with hash would be one of some stand-ins.
func (s *Store) isStandIn(in *standIn, hash uint64) bool {
	return in.view.IsElsewhere(hash, s.Replicas) && in.view.Owner(hash).ID == in.owner.ID
}

// dropLoaded drops the running loads of some keys, and their stand-ins up to a version.
func (s *Store) dropLoaded(in *standIn, until uint64, matches func(hash uint64) bool) {
	hasLoads := false
	s.KeyState.Loads.HasAny(func(hash uint64) bool {
		if matches(hash) {
			hasLoads = true
			in.add(hash) // its search may have stored a value, and NoteStandIn comes after that
		}
		return false
	})
	if hasLoads {
		s.KeyState.InvalidateAll(0, func() {})
	}
	for key, version := range s.Raw.Scan() {
		if version > until || hlc.IsWrite(version) {
			continue
		}
		if hash := s.Space.Hash(key); in.mayHave(hash) && matches(hash) {
			s.KeyState.DropIf(hash, key, func(held lru.Entry) bool { return held.Version == version })
		}
	}
}
