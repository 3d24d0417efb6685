// Package roster lists the other processes that a member has heard of, whether each one is there,
// and when it may be asked next. Unlike a View, it remembers those that gossip has dropped.
//
// The state machines of package tenure share one Roster, and know nothing else of each other.
// Nothing here has a lock, a clock or a network.
package roster

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"
)

const (
	// MaxAbsent bounds the processes outside the view that are remembered.
	MaxAbsent = 1024

	// goneFor is how long a process is remembered that seems to be gone. A firewall refuses
	// connections too.
	goneFor = 10 * time.Minute

	// leftTerms is for how many terms a graceful shutdown is remembered.
	leftTerms = 5
)

// Presence says whether a process is in the view, and whether it seems to run.
type Presence uint8

// The values of Presence.
const (
	Away     Presence = iota // outside the view; it may be running
	Gone                     // outside the view; it has left, or its address refuses connections
	Unheard                  // in the view; no message has come since it arrived
	Present                  // in the view
	Refusing                 // still in the view; its address refuses connections
)

// String returns the name of the constant.
func (p Presence) String() string {
	return [...]string{"away", "gone", "unheard", "present", "refusing"}[p]
}

// These give the Presence after an event. An arrival in the view always leads to Unheard.
var (
	afterDeparture = [...]Presence{Away: Away, Gone: Gone, Unheard: Away, Present: Away, Refusing: Gone}
	afterMessage   = [...]Presence{Away: Away, Gone: Away, Unheard: Present, Present: Present, Refusing: Present}
	afterEnd       = [...]Presence{Away: Gone, Gone: Gone, Unheard: Refusing, Present: Refusing, Refusing: Refusing}
)

// Peer is another process.
type Peer struct {
	Member // has no address if only an answer has named it
	Pace

	Presence Presence
	Arrived  time.Time // when it last came into the view
	LastSeen time.Time // when it left the view or was last heard, whichever is later

	WasCutOff   bool // its last departure from the view was no graceful shutdown
	HasAnswered bool // it has answered a question of this member; never reset

	// MayLackPeers is true if it may have arrived from the other side of a partition, until a
	// message shows that it knows all members of this side.
	MayLackPeers bool

	// LeftOut is true from when this member stops waiting for its confirmation until that comes.
	// Only package ownership changes it.
	LeftOut bool

	GroupsAt uint64 // of the latest message that has listed its groups
}

// InView reports whether the peer is in the view.
func (p *Peer) InView() bool { return p.Presence != Away && p.Presence != Gone }

// IsOnRing reports whether the peer is on this member's ring.
func (p *Peer) IsOnRing() bool { return p.InView() && p.OnRing }

// IsGone reports whether the peer cannot answer any more.
func (p *Peer) IsGone() bool { return p.Presence == Gone || p.Presence == Refusing }

// SaidItHasLeft reports whether the peer has announced the end of a graceful shutdown.
func (p *Peer) SaidItHasLeft() bool { return p.HasLeft != nil && p.HasLeft() }

// Label returns the name of the peer for a log line.
func (p *Peer) Label() string {
	if p.Name == "" { // only the answer of another member has mentioned it
		return "(unknown)"
	}
	return p.Name
}

// Arrive notes that the peer has come into the view.
func (p *Peer) Arrive(now time.Time) {
	p.Presence = Unheard
	p.Arrived = now
	p.Failed = false
	p.AskAfresh(now)
}

// Depart notes that the peer is no longer in the view.
func (p *Peer) Depart(isCutOff bool, now time.Time) {
	p.Presence = afterDeparture[p.Presence]
	p.LastSeen = now
	p.WasCutOff = isCutOff
}

// Hear notes a message from the peer.
func (p *Peer) Hear(now time.Time) {
	p.Presence = afterMessage[p.Presence]
	p.LastSeen = now
}

// End notes that the peer cannot answer any more.
func (p *Peer) End() { p.Presence = afterEnd[p.Presence] }

// Roster is what one member knows of the others.
type Roster struct {
	Timing                // its Term is the longest one among the members that may still act
	OwnTerm time.Duration // as configured
	Ticked  time.Time     // when this member last noted that it runs

	View  View
	Sum   uint64       // of the IDs in View, so that two members can compare their views
	Peers map[ID]*Peer // includes all of View.Others

	left   map[ID]time.Time // when this member learned of each recent graceful shutdown
	number uint64           // see NextNumber
	open   int              // the number of Peers that are not Idle
	budget *rate.Limiter    // of the questions to all Peers together
}

// New returns the roster of a member that knows no other one.
func New(timing Timing, now time.Time) *Roster {
	return &Roster{
		Timing: timing, OwnTerm: timing.Term, Ticked: now,
		Peers: make(map[ID]*Peer), left: make(map[ID]time.Time),
		number: rand.Uint64N(1 << 62), // on a static list, the next process has the same ID
		budget: rate.NewLimiter(totalRate, totalBurst),
	}
}

// NextNumber returns a higher number with each call, by which a late message is recognized.
func (r *Roster) NextNumber() uint64 {
	r.number++
	return r.number
}

// SetView replaces the view. The caller brings Peers up to date.
func (r *Roster) SetView(v View, now time.Time) {
	r.View = v
	r.Sum = uint64(v.Self.ID)
	for _, m := range v.Others {
		r.Sum += uint64(m.ID)
	}
	r.budget.SetBurstAt(now, totalBurst+2*len(v.Others))
}

// IsNews reports whether this member has not heard of a process, and has room to remember it.
func (r *Roster) IsNews(id ID) bool {
	return r.Peers[id] == nil && id != r.View.Self.ID && len(r.Peers) < len(r.View.Others)+2*MaxAbsent
}

// HasEnded is Peer.IsGone without the members that are only unreached, and may come back.
func (r *Roster) HasEnded(p *Peer) bool {
	hasItsAddress := func(other Member) bool { return other.Addr == p.Addr }
	isUnreached := slices.Contains(r.View.Off, p.ID) && !slices.ContainsFunc(r.View.Others, hasItsAddress)
	return p.IsGone() && !isUnreached
}

// NoteLeft notes the graceful shutdown of a process, and reports whether that is news.
func (r *Roster) NoteLeft(id ID, now time.Time) bool {
	if r.HasLeft(id) || len(r.left) >= MaxAbsent || id == r.View.Self.ID {
		return false
	}
	r.left[id] = now
	return true
}

// HasLeft reports whether a process has lately shut down gracefully.
func (r *Roster) HasLeft(id ID) bool {
	_, ok := r.left[id]
	return ok
}

// Left returns the processes for which HasLeft is true.
func (r *Roster) Left() (ids []uint64) {
	for id := range r.left {
		ids = append(ids, uint64(id))
	}
	return ids
}

// Expire forgets old shutdowns, and returns the peers that the caller must forget: the oldest of
// too many absent ones, and unless keepsGone, those that have long been gone. It spares those that
// are awaited.
func (r *Roster) Expire(isAwaited func(ID) bool, keepsGone bool, now time.Time) (expired []*Peer) {
	maps.DeleteFunc(r.left, func(_ ID, at time.Time) bool { return now.Sub(at) > leftTerms*r.Term })
	if len(r.Peers) == len(r.View.Others) {
		return nil
	}
	var absent []*Peer
	for _, p := range r.Peers {
		switch {
		case p.InView() || isAwaited(p.ID):
		case p.IsGone() && !keepsGone && now.Sub(p.LastSeen) > goneFor:
			expired = append(expired, p)
		default:
			absent = append(absent, p)
		}
	}
	if len(absent) <= MaxAbsent {
		return expired
	}
	slices.SortFunc(absent, func(a, b *Peer) int { return b.LastSeen.Compare(a.LastSeen) })
	return append(expired, absent[MaxAbsent:]...)
}

// Any reports whether a condition holds for any value of a map of peers.
func Any[P any](peers map[ID]P, holds func(P) bool) bool {
	for _, p := range peers {
		if holds(p) {
			return true
		}
	}
	return false
}
