package visibility

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A stray is an entry of a key that this node does not hold by its ring, and has no lease for. The
// node has owned the key before, or has loaded it because the owner did not answer. It serves a
// stray only to callers that cannot reach the owner.
//
// As long as there may be one, each hit must look at the ring, and other members must send their
// writes here: see tenure.Audience. So package handoff looks for them until the last one is
// gone. It keeps those that are backups: see tenure.Newcomers.

// Strays says which strays a store may have.
type Strays int32

// The values of Strays. Each includes those before it.
const (
	NoStrays    Strays = iota
	OnlyBackups        // their holders have got them
	AnyStrays
)

// strays says whether a group may have strays.
type strays struct {
	kind atomic.Int32 // a Strays; changes while mu is held

	mu    sync.Mutex // guards marks
	marks uint64     // counts the calls of MarkStrays
}

// Strays returns which strays the store may have.
func (s *Store) Strays() Strays { return Strays(s.strays.kind.Load()) }

// MayHaveStrays reports whether the store may have a stray.
func (s *Store) MayHaveStrays() bool { return s.strays.kind.Load() != 0 }

// MarkStrays must be called before the store has a stray, and after each change of the ring.
func (s *Store) MarkStrays() {
	s.strays.mu.Lock()
	defer s.strays.mu.Unlock()
	s.strays.marks++
	s.strays.kind.Store(int32(AnyStrays))
	s.Recheck.Announce()
}

// CheckStrays calls find, and notes the result unless strays were marked meanwhile. It returns
// which strays there may be.
func (s *Store) CheckStrays(find func() Strays) Strays {
	s.strays.mu.Lock()
	before, found := s.strays.marks, s.Strays()
	s.strays.mu.Unlock()
	if found != NoStrays {
		found = find()
	}
	s.strays.mu.Lock()
	defer s.strays.mu.Unlock()
	if s.strays.marks == before {
		s.strays.kind.Store(int32(found))
	}
	return s.Strays()
}

// NeedsBackup reports whether this node keeps a backup of the keys with hash.
func (s *Store) NeedsBackup(hash uint64) bool {
	return s.MayHaveStrays() && s.Tenure.Newcomers().NeedsBackup(s.Members.View(), hash, s.Replicas)
}

// IsElsewhere is that of the group's present view.
func (s *Store) IsElsewhere(hash uint64) bool { return s.Members.View().IsElsewhere(hash, s.Replicas) }

// InPlaceFor returns for how long a value may be served that was loaded in place of its owner.
func (s *Store) InPlaceFor() time.Duration {
	_, inPlace := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return inPlace
}

// LingersFor returns how long an entry lives here after it was handed over.
func (s *Store) LingersFor() time.Duration {
	handedOver, _ := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return handedOver
}

// IsOutlived reports whether a value that was loaded in place of the owner is too old. The owner
// has not answered, so it may have taken writes without telling this node. If it is dead, it leaves
// the ring before the time is over, and the value is not loaded again.
func (s *Store) IsOutlived(key string, version uint64) bool {
	if !s.MayHaveStrays() || !s.HasOrigin || hlc.IsWrite(version) {
		return false
	}
	hash, most := s.Space.Hash(key), s.InPlaceFor()
	owner := s.Members.View().Owner(hash)
	return !owner.IsSelf() && s.IsElsewhere(hash) && s.Clock.Since(version) > most && s.Tenure.Unheard(tenure.ID(owner.ID)) > most
}
