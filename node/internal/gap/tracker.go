// Package gap tracks how far a node can trust what it holds.
//
// A node serves what it holds without asking anybody. This is right as long as every write reaches
// the node. Writes miss a node whose process was paused, that was cut off from the others, or that
// others take for dead. Such a time is a gap. A Tracker is in one of these states:
//
//		       all members have           the process was paused, or
//		       acknowledged the node      the node was cut off
//		Joining ───────────────▶ Current ──────────────────────────▶ Gap
//		                            ▲                                 │ writes reach the node again
//		                            │ everything is revalidated       ▼
//		                            └─────────────────────────── Revalidating
//
//	  - Joining: not all members know the node yet. It stores nothing, as a write could miss it.
//	  - Current: every write reaches the node. It trusts what it holds.
//	  - Gap: writes may be missing the node. It trusts nothing, not even what it gets now.
//	  - Revalidating: writes reach the node again. It trusts what is newer than the end of the gap.
//
// What a node does not trust, it revalidates before it serves it: it asks another member, which
// remembers the writes that it was told of, whether the entry is still current. So a gap costs
// requests, but loads only of keys that were written meanwhile.
//
// If a new gap begins before the last one is over, the node stays in the state Gap. If not all
// members acknowledge the node for long, it goes from Joining to Gap, and stores what it gets.
package gap

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

const (
	// AfterOutage is how long a gap lasts after the node can reach the others again. By then all of
	// them have noticed that it is back.
	AfterOutage = 5 * time.Second

	// afterJoin is how long a gap lasts after a node was seen not to be acknowledged by all.
	afterJoin = time.Second

	// patientJoin is how many times as long as it takes to find a member dead a node waits for all
	// acknowledgements before it stores anything. Mostly it has them before Join returns, or as
	// soon as the others have found its last run dead.
	patientJoin = 3

	// mostTick is the longest time between two calls of Tick.
	mostTick = 100 * time.Millisecond
)

// Untrusted is what TrustedFrom returns during a gap: no version is as new.
const Untrusted = math.MaxUint64

// State is how far a node trusts what it holds.
type State int

// The states of a Tracker: see the package's comment.
const (
	Joining State = iota
	Current
	Gap
	Revalidating
)

// String implements fmt.Stringer.
func (s State) String() string { return [...]string{"joining", "current", "gap", "revalidating"}[s] }

// Members is what a Tracker needs of the cluster.
type Members interface {
	Standing() membership.Standing
	IsSettled() bool
	Settled() <-chan struct{}
	Patience() time.Duration
	Ask() uint64
}

// Tracker knows the state of one node. Call Init before any other method. Until Start is called, as
// by a node without gossip, the state is Current. The methods may be called concurrently.
type Tracker struct {
	clock   *hlc.Clock
	log     zerolog.Logger
	started uint64  // the version from which on the node got anything
	members Members // nil until Start

	// trustedFrom is the oldest version that the node trusts: 0 if Current, Untrusted in a Gap. It
	// changes while mu is held.
	trustedFrom atomic.Uint64

	// suspectFrom is the oldest version that is not trusted before trustedFrom. It is above 0 if
	// the gap is only about what the node got before it joined: all that is older was handed over
	// to it.
	suspectFrom atomic.Uint64

	// lastGapEnd is the version of the end of the last gap after which everything was revalidated.
	// Older writes may have missed the node.
	lastGapEnd atomic.Uint64

	// A round of acknowledgements is known by membership.Standing.Times.
	missedUntil  atomic.Pointer[time.Time]
	joinedAt     atomic.Uint64 // the version from which on all members told the node of writes; 0: always
	joinedRound  atomic.Uint64 // the round that joinedAt is of
	partialRound atomic.Uint64 // the round in which the node stores things although acknowledgements are missing

	lastTick atomic.Int64 // when the clock was last read, in ns since 1970; 0: Start was not called
	maxPause atomic.Int64 // the longest time between two ticks that is no pause, in ns

	// pause is the last pause of the process, until the others have told whether they noticed it.
	pause atomic.Pointer[pause]

	unacked time.Time // since when acknowledgements are missing; for Tick alone

	mu      sync.Mutex // guards following
	gapEnds time.Time  // versions do not tell: the clock that issued them may be ahead
	gaps    int        // how often a gap has begun, or was extended
	meeting bool       // the gap goes on until all members have acknowledged the node
}

// Init prepares the Tracker of a node.
func (t *Tracker) Init(clock *hlc.Clock, log zerolog.Logger) {
	t.clock, t.log, t.started = clock, log, clock.Now()
}

// Start begins to track a node that gossips. From then on, Tick must be called at the interval that
// Start returns.
func (t *Tracker) Start(members Members) (interval time.Duration) {
	t.members = members
	patience := members.Patience()
	t.maxPause.Store(int64(patience))
	t.lastTick.Store(time.Now().UnixNano())
	return min(patience/4, mostTick)
}

// Tick checks whether the process was paused, and whether all members have acknowledged the node.
func (t *Tracker) Tick() {
	t.checkJoin()
	t.readClock(time.Now())
}

// State returns the state. A node that gossip or a list of peers takes off the ring is in none.
func (t *Tracker) State() State {
	from := t.TrustedFrom()
	switch {
	case t.IsJoining():
		return Joining
	case from == Untrusted:
		return Gap
	case from > 0:
		return Revalidating
	}
	return Current
}

// Trusts reports whether an entry of a version may be served as it is. If not, it may have been
// revalidated already.
func (t *Tracker) Trusts(version uint64) bool {
	return version >= t.trustedFrom.Load() || version < t.suspectFrom.Load()
}

// TrustedFrom returns the oldest version that the node trusts.
func (t *Tracker) TrustedFrom() uint64 {
	if from := t.trustedFrom.Load(); from != Untrusted {
		return from
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trustedFrom.Load() == Untrusted && !t.meeting && !time.Now().Before(t.gapEnds) {
		t.Missed()
		t.trustedFrom.Store(t.clock.Now())
	}
	return t.trustedFrom.Load()
}

// Missed notes that writes may have missed the node until now.
func (t *Tracker) Missed() {
	now := time.Now()
	t.missedUntil.Store(&now)
}

// MissedUntil returns until when writes may have missed the node, by its own clock. It is zero if
// none has, and does not count a gap that goes on.
func (t *Tracker) MissedUntil() time.Time {
	if until := t.missedUntil.Load(); until != nil {
		return *until
	}
	return time.Time{}
}

// Gaps returns how often a gap has begun, or was extended.
func (t *Tracker) Gaps() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.gaps
}

// Suspect begins a gap, or extends it: writes may be missing the node, and may do so for some time.
func (t *Tracker) Suspect(lasts time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.suspectLocked(lasts)
}

// SuspectUntilJoined begins a gap that lasts until all members have acknowledged the node, which
// has just met them. It is about what the node got alone, not about what they hand over.
func (t *Tracker) SuspectUntilJoined() {
	t.mu.Lock()
	defer t.mu.Unlock()
	trustsOlder := t.trustedFrom.Load() == 0 || t.suspectFrom.Load() > 0
	t.suspectLocked(0)
	if trustsOlder {
		t.suspectFrom.Store(t.started)
	}
	t.meeting = t.joinedRound.Load() != t.members.Standing().Times // they may have been quicker
}

func (t *Tracker) suspectLocked(lasts time.Duration) {
	t.gaps++
	t.suspectFrom.Store(0) // first, or Trusts could see the last gap's
	t.trustedFrom.Store(Untrusted)
	if ends := time.Now().Add(lasts); ends.After(t.gapEnds) {
		t.gapEnds = ends
	}
}

// Revalidated notes that nothing is held any more that is older than a version and was not
// revalidated. The node is Current then, unless another gap has begun.
func (t *Tracker) Revalidated(from uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trustedFrom.Load() == from {
		t.lastGapEnd.Store(max(t.lastGapEnd.Load(), from)) // first: KnowsWritesSince reads it last
		t.trustedFrom.Store(0)
	}
}

// LastGapEnd returns the version of the end of the last gap after which everything was revalidated.
func (t *Tracker) LastGapEnd() uint64 { return t.lastGapEnd.Load() }

// KnowsWritesSince returns the version from which on the node was told of all writes, unless it is
// in a gap.
func (t *Tracker) KnowsWritesSince() uint64 {
	return max(t.TrustedFrom(), t.joinedAt.Load(), t.lastGapEnd.Load())
}
