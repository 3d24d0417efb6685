package flight

import (
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

// Answer is what is known of a key, and where it came from.
type Answer struct {
	Data    []byte
	TTL     time.Duration // the remaining time to live; 0: it does not expire
	Absent  bool          // the origin does not have the key, or nobody has Set it
	Expired bool          // it may only be served if the key cannot be loaded
	From    Source
	Flags   uint32 // of a value that was written: see FlagsOf
	Touched uint32 // see transport.Response
	Version uint64 // orders it against writes: see store.go
	Mark    uint64 // lru.Entry.Mark of a value that was loaded

	// Until is when the answer was last known to be current. If it is zero, each write detaches the
	// flight, so the answer is current for all who could join.
	Until time.Time
}

// Covers reports whether the answer of a fetch is current for a caller that has joined the fetch.
// If not, a write may have returned after the owner read the key, and before that caller arrived.
func (a *Answer) Covers(arrived time.Time) bool { return a.Until.IsZero() || arrived.Before(a.Until) }

// Source is where an Answer came from.
type Source uint8

// The sources of an Answer.
const (
	FromLocal Source = iota
	FromHot
	FromPeer
	FromOrigin
	FromStale
	FromPeerLoad // a peer that did not hold the key: it loaded the key, or failed to
	NumSources
)

// Outcome is what a flight brings: an answer or an error, and what the store should do with it.
type Outcome struct {
	Answer
	Err  error
	Keep *lru.Entry // to be stored; nil: nothing
	Drop bool       // if nothing is stored, the store's entry is to be removed

	Reloaded bool // the key was loaded again: see reload.go
}
