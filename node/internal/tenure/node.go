package tenure

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// tickEvery is the longest time between two readings of the clock.
	tickEvery = slow.TickEvery

	// hidesAll is a value of Node.floor above all versions, so it hides every entry.
	hidesAll = math.MaxUint64
)

// Config holds the settings and dependencies of a Node.
type Config struct {
	Context context.Context // ends when the member is closed
	Tasks   *task.Scope
	Clock   *hlc.Clock
	Logger  zerolog.Logger
	Timing  Timing
	Machine machine.Machine
	Leases  interface{ EndLeases() } // the near cache; called after a process pause
	Recheck *recheck.Signal          // notified when the set of hidden values changes
	Slow    *slow.Watch              // Run advances its clock

	UncleanRecovery bool // see missed.Machine

	MinMembers int           // the initial quorum size: see Quorum.SetSize
	Serial     func() uint64 // returns the serial of the newest view; SetView may lag behind it
}

// Node runs the state machines of a member. Call Init before any other method. The methods may be
// called concurrently.
type Node struct {
	Quorum Quorum

	cfg     Config
	gossip  *membership.Cluster // read only in Run, or after a pause; set before lastTick
	started atomic.Uint64       // no entry has a lower version; 0 after a restore
	groups  sync.Map            // maps the hash of a group's name to its *Claim
	wake    chan struct{}       // wakes Run when a question may be due
	resumed chan struct{}       // see Resumed

	closed      journal.Closed
	hasUnshared atomic.Bool // see Claim.NoteUnshared

	born      time.Time    // when Init was called
	passedLag atomic.Int64 // in ns: how far the clocks of the journals passed on here were behind

	decoding chan struct{} // semaphore: one large answer is decoded and applied at a time
	noting   sync.Mutex    // serializes noteReplicas; acquired before mu

	// These fields publish the state to lock-free readers. They are written with mu held.
	floor     atomic.Uint64            // values with a lower version are hidden
	unproven  atomic.Pointer[unproven] // nil unless the member has debts
	shown     memberstate.Phase
	expects   atomic.Bool // see missed.Machine.ExpectsJournal; also true during a yield
	joined    task.Moment // when Joining last became false
	audience  atomic.Pointer[Audience]
	newcomers atomic.Pointer[Newcomers]
	unsynced  atomic.Pointer[idSet]
	settledAt task.Moment   // when settled last left 0
	settled   atomic.Uint64 // the serial of the view, if state.isSettled; else 0
	admits    atomic.Uint64 // state.admitted, but 0 during an event: see TryBegin
	leftOut   atomic.Bool   // state.isLeftOut is true for some member
	anyStrays atomic.Bool   // see AnyMayHaveStrays
	catchesUp atomic.Bool   // missed.Gaps.IsCatchingUp is true for some member
	term      atomic.Int64  // roster.Roster.Term
	lastTick  atomic.Int64  // Unix ns of the last event; 0 disables pause detection

	anyMayLack atomic.Bool // state.mayLackOurSide is true for some member

	mu          sync.Mutex // guards following
	state       *state
	changed     chan struct{} // closed when the state changes; nil if nobody is waiting
	reporter    reporter
	caughtUpAt  uint64       // clock at the last catch-up; Doubting hides no higher version
	lastState   missed.State // as last published
	lastAbsence time.Time    // when the last published absence was noticed
	dropping    int          // the number of running calls of drop
	dropsUpTo   uint64       // the highest Loss.UpTo of any call of drop
	hiddenSince time.Time    // see noteHiddenLocked

	debtFloor uint64          // see unproven.floor
	givenUp   [][]missed.Debt // the debts of each running call of dropUnproven

	emptied map[uint64]uint64 // by an emptied group's hash, the round that announces that

	willTellOrigins atomic.Bool // see exchangeOrigins
}

// Init prepares a Node that knows no other member.
func (n *Node) Init(cfg Config) {
	n.cfg = cfg
	n.born = time.Now()
	n.wake = make(chan struct{}, 1)
	n.resumed = make(chan struct{}, 1)
	n.reporter = newReporter(cfg.Logger)
	n.started.Store(cfg.Clock.Now())
	n.decoding = make(chan struct{}, 1)
	n.state = newState(cfg.Timing, cfg.MinMembers, localNode{n}, n.now())
	n.state.missed.UncleanRecovery = cfg.UncleanRecovery
	n.Quorum.init(n)
	if n.Quorum.IsRequired() {
		n.floor.Store(hidesAll)
		n.shown.Behind.Store(true)
	}
	n.term.Store(int64(cfg.Timing.Term))
	n.audience.Store(new(Audience))
	n.newcomers.Store(new(Newcomers))
	n.unsynced.Store(new(idSet))
}

// Run sends questions and polls, and detects pauses, until the member is closed. gossip is nil if
// the member does not gossip. Pauses are then ignored, because no write can bypass this member.
func (n *Node) Run(gossip *membership.Cluster) {
	n.gossip = gossip
	if gossip != nil {
		n.lastTick.Store(n.now().UnixNano())
	}
	interval := min(n.cfg.Timing.Pause/4, tickEvery)
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for {
		select {
		case <-n.cfg.Context.Done():
			return
		case <-n.wake:
		case <-timer.C:
		}
		if n.cfg.Machine.Running != nil {
			n.cfg.Machine.Running()
		}
		n.cfg.Slow.Tick()
		due, poll, wait := n.step(interval)
		if poll != nil {
			n.Quorum.send(poll)
		}
		for _, q := range due {
			n.cfg.Tasks.Go(func() { n.ask(q) })
		}
		timer.Reset(wait)
	}
}

// step returns the questions and the poll that are due, and how long to wait for the next step.
func (n *Node) step(longest time.Duration) (due []question, poll *quorum.Poll, wait time.Duration) {
	n.change(func(s *state, now time.Time) {
		s.tick(now)
		var next time.Time
		if n.gossip == nil && len(s.roster.Peers) == 0 {
			longest = time.Hour // there is nothing to watch
		}
		due, next = s.questions(now)
		if !next.IsZero() {
			longest = min(longest, next.Sub(now))
		}
		poll, next = s.quorum.NextPoll(now)
		if !next.IsZero() {
			longest = min(longest, next.Sub(now))
		}
		wait = s.ownership.UntilFenceExpires(longest, now)
	})
	return due, poll, wait
}

func (n *Node) now() time.Time { return n.ClockAt(time.Now()) }

// ClockAt subtracts the time for which a simulation has suspended the clock of the member. A zero
// time stays zero.
func (n *Node) ClockAt(t time.Time) time.Time {
	if n.cfg.Machine.Stood != nil && !t.IsZero() {
		return t.Add(-n.cfg.Machine.Stood())
	}
	return t
}

// update calls n.change and then wakes Run, because the event may have made a question due.
func (n *Node) update(event func(s *state, now time.Time)) {
	n.change(event)
	task.Signal(n.wake)
}

// change applies event to the state machines under mu, and publishes the result. It first checks
// for a process pause, so that an answer from before the pause cannot end the round after it.
func (n *Node) change(event func(s *state, now time.Time)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.admits.Store(0)
	n.Quorum.actsIn.Store(0)
	now := n.now()
	n.state.expireLease(now)
	if paused := n.pausedFor(now); paused > 0 {
		n.state.paused(now.Add(-paused), now)
		n.cfg.Leases.EndLeases()
		n.cfg.Logger.Warn().Dur("for_ms", paused).Msg("the process was paused or starved of CPU; checking for missed writes")
	}
	event(n.state, now)
	n.reporter.report(n.state, now)
	n.publishPeersLocked(now)
	n.publishLocked(now)
	if n.lastTick.Load() != 0 { // last: a goroutine that sees this time must see the new floor
		n.lastTick.Store(now.UnixNano())
	}
}

// publishPeersLocked publishes which peers need writes, and whether entries may be handed off.
func (n *Node) publishPeersLocked(now time.Time) {
	s := n.state
	n.expects.Store(s.missed.ExpectsJournal(now) || s.sides.yielding > 0)
	n.audience.Store(s.audience(n.audience.Load(), now))
	n.newcomers.Store(s.strays.Newcomers(n.newcomers.Load()))
	n.leftOut.Store(roster.Any(s.roster.Peers, s.isLeftOut))
	n.anyMayLack.Store(roster.Any(s.roster.Peers, func(p *roster.Peer) bool { return s.mayLackOurSide(p, now) }))
	n.unsynced.Store(s.unsyncedIDs(n.unsynced.Load()))
	n.anyStrays.Store(roster.Any(s.roster.Peers, s.mayHaveStrays))
	catchesUp := roster.Any(s.roster.Peers, func(p *roster.Peer) bool { return s.missed.Gaps.IsCatchingUp(p.ID) })
	if n.catchesUp.Swap(catchesUp) && !catchesUp {
		task.Signal(n.resumed)
	}
}

// publishLocked publishes which entries are hidden, and whether writes may begin.
func (n *Node) publishLocked(now time.Time) {
	s, present := n.state, n.state.missed.State()
	n.applyLossLocked()
	n.applyDebtsLocked()
	awaitsJournals := present.IsBehind() || s.missed.AwaitsLargerSide(now) || s.quorum.State() != quorum.Serving
	floor := n.doubtedLocked()
	if awaitsJournals || s.roster.View.Unreached {
		floor = hidesAll
	}
	was := n.floor.Load()
	if floor < was {
		n.cfg.Recheck.Reveal()
	}
	n.floor.Store(floor)
	if floor > was {
		n.cfg.Recheck.Announce()
	}
	n.noteHiddenLocked(now)
	n.shown.Behind.Store(awaitsJournals)
	n.term.Store(int64(s.roster.Term))
	if n.shown.Joining.Load() && !present.IsJoining() {
		n.joined.Note()
	}
	n.shown.Joining.Store(present.IsJoining())
	n.publishSettledLocked()
	n.Quorum.publishLocked()
	if floor < was {
		task.Signal(n.resumed)
	}
	n.broadcastLocked()
}

// doubtedLocked returns the version below which a missing journal hides entries, or 0.
func (n *Node) doubtedLocked() (version uint64) {
	if m := n.state.missed; m.State() == missed.Doubting {
		version = min(n.caughtUpAt, m.DoubtedBelow())
	}
	if n.dropping > 0 {
		version = max(version, n.dropsUpTo)
	}
	return version
}

func (n *Node) publishSettledLocked() {
	serial := uint64(0)
	if n.state.isSettled() {
		serial = n.state.roster.View.Serial
	}
	if n.settled.Swap(serial) == 0 && serial != 0 {
		n.settledAt.Note()
	}
	n.admits.Store(n.state.admitted())
}

func (n *Node) broadcastLocked() {
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
}

// await waits until the callback done returns true, ctx ends or the member is closed. It returns
// the last result of done, which it calls with mu held after each change of the state.
func (n *Node) await(ctx context.Context, done func(*state) bool) bool {
	for {
		n.mu.Lock()
		if done(n.state) {
			n.mu.Unlock()
			return true
		}
		if n.changed == nil {
			n.changed = make(chan struct{})
		}
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-n.cfg.Context.Done():
			return false
		}
	}
}

// applyLossLocked notes when the member catches up after an absence, and starts dropping older
// entries if a journal is lost. Entries stored while Doubting are newer, and so are kept.
func (n *Node) applyLossLocked() {
	m := n.state.missed
	loss, unvouched := m.Loss(), n.unvouchedLocked()
	isLost := loss.Values != 0 || len(unvouched) > 0
	caughtUp := n.lastState.IsBehind() && !m.State().IsBehind()
	if caughtUp || (loss.Values != 0 && n.lastState != missed.Doubting) {
		n.caughtUpAt = n.cfg.Clock.Now()
		if m.State() == missed.Doubting || isLost {
			n.detachFlights()
		}
	}
	n.lastState = m.State()
	if _, noticed := m.Absence(); !noticed.Equal(n.lastAbsence) {
		n.lastAbsence = noticed
		for c := range n.allClaims {
			c.beforeAbsence.Store(c.view.Load())
		}
	}
	if !isLost {
		return
	}
	if loss.UpTo == 0 || loss.UpTo > n.caughtUpAt {
		loss.UpTo = n.caughtUpAt
	}
	m.ClearLoss()
	n.dropping++
	n.dropsUpTo = max(n.dropsUpTo, loss.UpTo)
	n.cfg.Tasks.Go(func() { n.drop(loss, unvouched) })
}

// detachFlights keeps Gets from joining the loads that began before an absence, because their
// results may have missed writes, just like stored entries.
func (n *Node) detachFlights() {
	for c := range n.allClaims {
		c.cfg.Store.DetachFlights()
	}
}

// drop drops the entries that may be stale because the journals in loss will never arrive.
func (n *Node) drop(loss missed.Loss, unvouched []*Claim) {
	addNames(n.cfg.Logger.Warn(), "missing_journals", loss.Missing).Stringer("drops", loss.Values).
		Int("groups_without_journals", len(unvouched)).
		Msg("cannot sync missed writes from another member; dropping values that may be stale")
	var emptied []*Claim
	for c := range n.allClaims {
		switch {
		case loss.Values == missed.All, loss.Values == missed.Loaded && c.cfg.HasOrigin, slices.Contains(unvouched, c):
			c.cfg.Store.Drop(0, loss.UpTo, anyKey)
			emptied = append(emptied, c)
		case loss.Values == missed.Strays:
			c.cfg.Store.Drop(0, loss.UpTo, c.wasStray)
		}
	}
	n.update(func(_ *state, now time.Time) {
		n.dropping--
		for _, c := range emptied {
			n.requestRefillLocked(c, now)
		}
	})
}

func (n *Node) allClaims(yield func(*Claim) bool) {
	n.groups.Range(func(_, c any) bool { return yield(c.(*Claim)) })
}

func (n *Node) group(hash uint64) (*Claim, bool) {
	found, _ := n.groups.Load(hash)
	c, ok := found.(*Claim)
	return c, ok
}

// SetView must be called after each membership change, once writes are sent to the members of v.
func (n *Node) SetView(v View) {
	n.update(func(s *state, now time.Time) {
		if s.setView(v, now) && s.sides.canYield && s.local.HoldsValues() {
			n.beginYieldLocked(now)
		}
	})
}

// beginYieldLocked makes the groups drop the values loaded during a partition: see sides.go.
func (n *Node) beginYieldLocked(now time.Time) {
	var parted uint64
	if at := n.state.sides.meeting.parted; !at.IsZero() {
		parted = n.cfg.Clock.Now() - uint64(now.Sub(at))
	}
	started := n.cfg.Tasks.Go(func() {
		for c := range n.allClaims {
			if c.cfg.Yield != nil {
				c.cfg.Yield(parted)
			}
		}
		n.update(func(s *state, _ time.Time) { s.sides.yielding-- })
	})
	if started {
		n.state.sides.yielding++
	}
}

// Trusts reports whether the member may serve a value with the given version.
func (n *Node) Trusts(version uint64) bool { return version >= n.floor.Load() }

// Resumed returns a channel that is signaled when hidden entries may be served again, or a deferred
// handoff may proceed. Only one goroutine may receive from it.
func (n *Node) Resumed() <-chan struct{} { return n.resumed }

// Phase returns the flags behind IsBehind and IsJoining, for packages that cannot import tenure.
func (n *Node) Phase() *memberstate.Phase { return &n.shown }

// IsBehind reports whether the member hides all its entries because it is waiting for journals or
// for a quorum.
func (n *Node) IsBehind() bool { return n.shown.Behind.Load() }

// IsJoining reports whether other members may not know this one yet.
func (n *Node) IsJoining() bool { return n.shown.Joining.Load() }

// IsSettled reports whether serial identifies the current View, and the member may order the writes
// of all its keys: it awaits no confirmation, fence or quorum.
func (n *Node) IsSettled(serial uint64) bool { return n.settled.Load() == serial }

// Joined returns when IsJoining last became false, or zero.
func (n *Node) Joined() time.Time { return n.joined.Time() }

// Term returns the longest Timing.Term among the members.
func (n *Node) Term() time.Duration { return time.Duration(n.term.Load()) }

// Pause returns Timing.Pause.
func (n *Node) Pause() time.Duration { return n.cfg.Timing.Pause }

// TookOver returns when the member last took over keys: now if it is still doing so, and zero if it
// never has.
func (n *Node) TookOver(now time.Time) time.Time {
	if at := n.settledAt.Time(); at.IsZero() || n.settled.Load() != 0 {
		return at
	}
	return now
}

// MayBeRunning returns the IDs of the members that have recently left the view, and are not known
// to have exited.
func (n *Node) MayBeRunning() map[uint64]bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.Misses.MayBeRunning(n.now())
}

// MissedFor returns, by their IDs, for how long members have been missing this member's writes.
func (n *Node) MissedFor() map[uint64]time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.Misses.Ages(n.now())
}

// Gaps returns, by their IDs, for how long this member may have missed the writes of processes that
// it has lost contact with. The time is 0 for a member whose writes have all come. Other processes
// are left out, such as those that have shut down gracefully.
func (n *Node) Gaps() map[uint64]time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.GapAges(n.now())
}

// LastUnpassed returns how long ago a member was last seen that has shut down gracefully without
// passing its journal on to this one. ok is false if there was none.
func (n *Node) LastUnpassed() (age time.Duration, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	seen := n.state.missed.LastUnpassed()
	return n.now().Sub(seen), !seen.IsZero()
}

// NoteEnded makes this member stop expecting some absent processes back.
func (n *Node) NoteEnded(ids []uint64) {
	n.update(func(s *state, now time.Time) {
		for _, id := range ids {
			if p := s.roster.Peers[ID(id)]; p != nil && p.Presence == roster.Away && p.LeftOut {
				s.noteGone(p, now)
			}
		}
	})
}

// HasHadJournal reports whether this member has received the writes that member id applied before
// the two met, or id has reported that this member missed none.
func (n *Node) HasHadJournal(id ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.HasHadJournal(id)
}

// Forget notes that the absent members with the given name have ended, as an operator says. They
// are not in the result of MayBeRunning, and cannot be part of a later quorum.
func (n *Node) Forget(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.missed.Misses.GiveUp(name)
}

// IsLeftOut reports whether this member has stopped waiting for member id, and id has not confirmed
// or caught up since. Its entries may then be stale, and a write that it orders may reach nobody.
func (n *Node) IsLeftOut(id ID) bool {
	if !n.leftOut.Load() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.isLeftOut(n.state.roster.Peers[id])
}

// AwaitJournals waits until IsBehind and IsJoining are false, or the quorum is lost. It returns
// false if ctx ends first.
func (n *Node) AwaitJournals(ctx context.Context) bool { return n.await(ctx, n.hasJournals) }

func (n *Node) hasJournals(s *state) bool {
	if s.quorum.State() == quorum.Lost { // a member off the ring catches up without a lease
		return !s.roster.View.Unreached || !s.missed.State().IsBehind()
	}
	return !n.shown.Behind.Load() && !s.missed.State().IsJoining()
}

// Leave waits up to one term for the other members to fetch this member's journal. Call it once the
// member is off its own ring. It reports whether absent members need writes from the journal that
// no other member has fetched.
func (n *Node) Leave(ctx context.Context) (losesJournal bool) {
	ctx, cancel := context.WithTimeout(ctx, n.Term())
	defer cancel()
	n.await(ctx, func(s *state) bool { return s.missed.HasPassedOn(n.now()) })
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.LosesJournal(n.now())
}
