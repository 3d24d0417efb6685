// Package visibility decides which of a member's entries may be served, and whether as fresh, stale
// or a copy. Package lru stores the entries, and packages keystate and order write them.
//
//	store.go    the verdict on one entry, and what loads, peeks, handoffs and snapshots may use
//	watch.go    cached verdicts on many entries
//	zones.go    the share of replicas in the store
//
// The eviction policy counts the uses of entries, so one Get must count as one use. Only a
// request's first lookup calls a Read method; later lookups call a Peek method. Otherwise a key
// that was requested once would look popular, and a scan would evict the hot set.
package visibility

import (
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/redact"
)

// Store is the lru.Cache of a group with the rules of visibility. Set the exported fields before
// the first use. The methods may be called concurrently.
type Store struct {
	// Raw has all entries, including the hidden ones. Serve none of them without a Verdict.
	Raw *lru.Cache

	Uptime    *uptime.Clock // of the node: see Now
	Meter     *meter.Counters
	Keys      *redact.Keys
	Name      string             // of the group
	Space     hashring.Namespace // hashes the group's keys
	HasOrigin bool
	Clock     *hlc.Clock
	Expiry    *expiry.Policy

	// Each of these may hide an entry.
	Authority *authority.Node        // the member has no lease
	KeyState  *keystate.Table        // the entry's prefix was invalidated
	Members   *peers.GroupRing       // the entry's key has moved to other members
	Near      *nearcache.Coordinator // the entry is a copy without a lease

	// Recheck is signaled by the components above when they may hide more entries than before.
	Recheck recheck.Signal

	changes *changes.Table // nil unless watches are enabled
}

// Verdict says whether an entry may be served, in which stage, and how long the verdict is valid.
// It ends sooner only if the entry changes, or with an announcement on Store.Recheck.
type Verdict struct {
	Entry lru.Entry // as it was read

	// The other fields are undefined unless the entry is visible.
	Visible bool // the entry is no older than any write that has returned
	Stage   expiry.Stage
	From    keystate.Source
	Moved   bool          // this member has yet to hand it off, and must not serve it to callers
	TTL     time.Duration // the value's remaining TTL, or 0 if it does not expire

	// Lasts is how long a fresh entry stays so at least, if it has not Moved, and while both the
	// member and its Loan have a lease.
	Lasts time.Duration
	Loan  *nearcache.Loan // nil unless the entry is a copy
}

// check is the one definition of whether an entry may be served. It fills in the verdict on
// v.Entry, and reports whether the entry is visible and has not expired.
//
// Add any new reason to hide an entry here. If the reason can arise while the entry is stored,
// shorten v.Lasts or call Recheck.Announce. If the reason can end, call Recheck.Reveal before then.
func (s *Store) check(now *uptime.Instant, key string, v *Verdict) bool {
	if !s.Authority.ServesAt(now) {
		v.Visible = false
		return false
	}
	return s.checkLeased(now, key, v)
}

// checkLeased is check for a member that has a lease.
func (s *Store) checkLeased(now *uptime.Instant, key string, v *Verdict) bool {
	e := &v.Entry
	v.Visible, v.Moved, v.Loan = false, false, nil
	if s.KeyState.Prefixes.MayHide(e.Version) && s.KeyState.Prefixes.Hides(key, e.Version) {
		return false
	}
	if nearcache.IsCopy(e) {
		v.Loan = s.Near.LoanOf(now, key, nearcache.Tag(e.Tag))
		v.Visible, v.Stage, v.From = v.Loan != nil, expiry.Fresh, keystate.FromCopy
		v.TTL, v.Lasts = nearcache.ValueTTL(e), expiry.OrMaxLife(e.TTL)
		return v.Visible
	}
	if members := s.Members.View(); members.IsMoving() {
		v.Moved = !members.Holds(s.Space.Hash(key))
	}
	v.Visible, v.From = true, keystate.FromLocal
	v.Stage, v.TTL, v.Lasts = s.Expiry.StageOf(e)
	if v.Stage >= expiry.Stale {
		v.From = keystate.FromStale
	}
	return v.Stage != expiry.Expired
}

// ReadChecked looks a key up and writes the verdict on its entry to v. It reports whether the entry
// exists, is visible and has not expired. The lookup counts as a use for the eviction policy.
func (s *Store) ReadChecked(key string, v *Verdict) bool {
	revealed := s.Recheck.Revealed()
	var now uptime.Instant
	if !s.Raw.ReadAt(&now, key, &v.Entry) {
		v.Visible = false
		return false
	}
	s.noteRead(key, &v.Entry)
	ok := s.check(&now, key, v)
	if s.Recheck.Revealed() != revealed {
		return s.PeekChecked(key, v)
	}
	return ok
}

// noteRead is called for each entry that a request has found.
func (s *Store) noteRead(key string, e *lru.Entry) {
	if keystate.IsDeferred(e) {
		s.KeyState.EndDeferral(strings.Clone(key)) // the key may be in a buffer of the request
	}
}

// PeekChecked is like ReadChecked, but does not count as a use for the eviction policy.
func (s *Store) PeekChecked(key string, v *Verdict) bool {
	for {
		revealed := s.Recheck.Revealed()
		v.Entry, v.Visible = s.Raw.Peek(key)
		ok := v.Visible && s.check(new(uptime.Instant), key, v)
		if s.Recheck.Revealed() == revealed {
			return ok
		}
	}
}

// PeekInView is PeekChecked for another member that is in the same view. That needs no lease: all
// writes that the view has acknowledged have reached this member.
func (s *Store) PeekInView(key string, v *Verdict) bool {
	v.Entry, v.Visible = s.Raw.Peek(key)
	v.Visible = v.Visible && !nearcache.IsCopy(&v.Entry)
	return v.Visible && s.checkLeased(new(uptime.Instant), key, v)
}

// ReadManyChecked is like ReadChecked for many keys. For every key, it fills in v and calls the
// callback each. It reads the clock only once, to check expiry and the leases.
func (s *Store) ReadManyChecked(keys []string, v *Verdict, each func(i int, ok bool)) {
	revealed := s.Recheck.Revealed()
	var now uptime.Instant
	serves := s.Authority.ServesAt(&now)
	s.Raw.ReadMany(&now, keys, &v.Entry, func(i int, held bool) {
		if held {
			s.noteRead(keys[i], &v.Entry)
		}
		v.Visible = false
		ok := held && serves && s.checkLeased(&now, keys[i], v)
		if v.Visible && s.Recheck.Revealed() != revealed {
			ok = s.PeekChecked(keys[i], v)
		}
		each(i, ok)
	})
}

// IsPlainHit reports whether a visible entry is a fresh value that any caller may get.
func (v *Verdict) IsPlainHit() bool { return v.Stage == expiry.Fresh && !v.Moved && !v.Entry.Absent }

// Answer copies a visible entry's value and metadata into *a.
func (v *Verdict) Answer(a *keystate.Answer) {
	e := &v.Entry
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, v.TTL, e.Absent, v.From, e.Version
	a.Flags, a.Touched = keystate.FlagsOf(e)
	a.Mark, a.Due = uint64(expiry.MarkOf(e)), v.Stage == expiry.Due
}

// SampleHit looks a key up again, for a hit that the Meter has sampled. If the entry is a copy, the
// hit is reported to the key's owner.
func (s *Store) SampleHit(key string) {
	if e, _ := s.Raw.Peek(key); nearcache.IsCopy(&e) {
		s.Near.ReportHit(nearcache.Tag(e.Tag), key)
	}
}

// Lookup returns the key's visible entry, even if it is stale or has moved, but not if Expired.
func (s *Store) Lookup(key string) (a keystate.Answer, ok bool) {
	var v Verdict
	if !s.PeekChecked(key, &v) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// Fresh is like Lookup, but returns false for a stale value.
func (s *Store) Fresh(key string) (keystate.Answer, bool) {
	a, ok := s.Lookup(key)
	return a, ok && a.From != keystate.FromStale
}

// IsHidden reports whether a value read earlier must be hidden, because it may predate a write.
func (s *Store) IsHidden(key string, version uint64) bool {
	return !s.Authority.Serves() || s.KeyState.Prefixes.Hides(key, version)
}

// RemoveExpired frees the memory of the expired entries, which otherwise waits for later writes.
func (s *Store) RemoveExpired() { s.Raw.Stats() } // lru.Cache.Stats is documented to do that

// Has reports whether the store has an entry for a key, even a hidden one.
func (s *Store) Has(key string) bool {
	_, ok := s.Raw.Peek(key)
	return ok
}

// Previous returns the last value that a Loader has returned for a key, even if it has expired.
func (s *Store) Previous(key string) (data []byte, ok bool) {
	var v Verdict
	s.PeekChecked(key, &v)
	e := &v.Entry
	return e.Value, v.Visible && !e.Absent && e.Kind == lru.Owned && !hlc.IsWrite(e.Version)
}

// InsteadOfError returns a key's stored value, if it may be served in place of a load's error
// (stale-if-error). The failed parameter is the Mark that the Loader set during that load.
func (s *Store) InsteadOfError(key string, failed expiry.Mark) (a keystate.Answer, ok bool) {
	var v Verdict
	s.PeekChecked(key, &v)
	if !v.Visible || !s.Expiry.MayReplaceError(&v.Entry, failed) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// MayHandOff reports whether an entry that was read earlier is still the key's, and may be sent to
// other members.
func (s *Store) MayHandOff(key string, version uint64) bool {
	held, ok := s.Raw.Peek(key)
	return ok && held.Version == version && s.MaySave(key, version)
}

// MaySave reports whether an entry may be saved in a snapshot.
func (s *Store) MaySave(key string, version uint64) bool {
	return !s.KeyState.Prefixes.Hides(key, version)
}

// LifeForPeek returns the Life to send with a visible value, even an expired one, in a Peek reply.
func (s *Store) LifeForPeek(v *Verdict) expiry.Life {
	if v.Entry.Kind == lru.Owned {
		return s.Expiry.LifeOf(&v.Entry)
	}
	// A copy does not record the value's stale windows, so the Life allows none.
	life := expiry.Life{Expires: v.TTL > 0, Fresh: v.TTL}
	life.Flags, life.Touched = keystate.FlagsOf(&v.Entry)
	return life
}
