package visibility

import (
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// Verdict says whether an entry may be served, as what, and for how long that holds. It ends sooner
// only if the entry changes, or with an announcement on Store.Recheck.
type Verdict struct {
	Entry lru.Entry // as it was read

	// The other fields are undefined unless the entry is visible.
	Visible bool // it is no older than any write that has returned
	Stage   expiry.Stage
	From    keystate.Source
	Stray   bool          // it is only for callers that cannot reach the key's owner: see strays.go
	TTL     time.Duration // what is left of the life of the value; 0: it does not expire

	// A fresh entry that is no stray stays so for at least Lasts, and while its Loan has a lease.
	Lasts time.Duration
	Loan  *nearcache.Loan // nil unless the entry is a copy
}

// check is the one definition of whether an entry may be served. It fills in the verdict on
// v.Entry, and reports whether the entry is visible and has not expired.
//
// A new reason to hide an entry belongs here. If it can arise while the entry stays in the store,
// it must either shorten Lasts or be announced. If it can end, that must be revealed.
func (s *Store) check(key string, v *Verdict) bool {
	e := &v.Entry
	v.Visible, v.Stray, v.Loan = false, false, nil
	if !s.Tenure.Trusts(e.Version) || (s.KeyState.Prefixes.MayHide(e.Version) && s.KeyState.Prefixes.Hides(key, e.Version)) {
		return false
	}
	leased := time.Duration(expiry.MaxLife)
	if s.Tenure.Quorum.IsRequired() {
		leased = s.Tenure.Quorum.ServesFor()
		if leased <= 0 {
			return false
		}
	}
	if nearcache.IsCopy(e) {
		v.Loan = s.Near.LoanOf(key, nearcache.Tag(e.Tag))
		v.Visible, v.Stage, v.From = v.Loan != nil, expiry.Fresh, keystate.FromCopy
		v.TTL, v.Lasts = nearcache.ValueTTL(e), min(expiry.OrMaxLife(e.TTL), leased)
		return v.Visible
	}
	if s.MayHaveStrays() {
		if s.IsOutlived(key, e.Version) {
			return false
		}
		v.Stray = s.IsElsewhere(s.Space.Hash(key))
	}
	v.Visible, v.From = true, keystate.FromLocal
	v.Stage, v.TTL, v.Lasts = s.Expiry.StageOf(e)
	v.Lasts = min(v.Lasts, leased)
	switch {
	case e.Kind == lru.Hot: // it was loaded in place of its owner
		v.From = keystate.FromCopy
	case v.Stage >= expiry.Stale:
		v.From = keystate.FromStale
	}
	return v.Stage != expiry.Expired
}

// ReadChecked looks a key up and fills in the verdict on its entry. It reports whether there is one
// that is visible and has not expired. The lookup counts as a use of the entry.
func (s *Store) ReadChecked(key string, v *Verdict) bool {
	revealed := s.Recheck.Revealed()
	if !s.Read(key, &v.Entry) {
		v.Visible = false
		return false
	}
	ok := s.check(key, v)
	if s.Recheck.Revealed() != revealed {
		return s.PeekChecked(key, v)
	}
	return ok
}

// PeekChecked is ReadChecked without a use.
func (s *Store) PeekChecked(key string, v *Verdict) bool {
	for {
		revealed := s.Recheck.Revealed()
		v.Entry, v.Visible = s.Peek(key)
		ok := v.Visible && s.check(key, v)
		if s.Recheck.Revealed() == revealed {
			return ok
		}
	}
}

// ReadManyChecked is ReadChecked for many keys, and calls each with the result for each. It judges
// expiry by the time of the call.
func (s *Store) ReadManyChecked(keys []string, v *Verdict, each func(i int, ok bool)) {
	revealed := s.Recheck.Revealed()
	s.ReadManyAt(time.Now(), keys, &v.Entry, func(i int, held bool) {
		v.Visible = false
		ok := held && s.check(keys[i], v)
		if v.Visible && s.Recheck.Revealed() != revealed {
			ok = s.PeekChecked(keys[i], v)
		}
		each(i, ok)
	})
}

// IsPlainHit reports whether a visible entry is a value that any caller may get without more ado.
func (v *Verdict) IsPlainHit() bool { return v.Stage == expiry.Fresh && !v.Stray && !v.Entry.Absent }

// Answer fills in the answer that a visible entry gives.
func (v *Verdict) Answer(a *keystate.Answer) {
	e := &v.Entry
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, v.TTL, e.Absent, v.From, e.Version
	a.Flags, a.Touched = keystate.FlagsOf(e)
	a.Mark, a.Due = uint64(expiry.MarkOf(e)), v.Stage == expiry.Due
}
