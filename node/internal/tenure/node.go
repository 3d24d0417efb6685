package tenure

import (
	"context"
	"math"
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

	// hidesAll is above all versions.
	hidesAll = math.MaxUint64
)

// Config is what a Node needs of its member.
type Config struct {
	Context context.Context // ends when the member is closed
	Tasks   *task.Group
	Clock   *hlc.Clock
	Logger  zerolog.Logger
	Timing  Timing
	Machine machine.Machine
	Leases  interface{ EndLeases() } // they end with a pause of the process
	Recheck *recheck.Signal          // is told when more values are hidden, or fewer
	Slow    *slow.Watch              // Run advances its clock

	UncleanRecovery bool // see missed.Machine

	MinMembers int           // the first size of a quorum: see Quorum.SetSize
	Serial     func() uint64 // of the view by which writes are sent; SetView may be yet to come
}

// Node runs the state machines of a member. Call Init before any other method. The methods may be
// called concurrently.
type Node struct {
	Quorum Quorum

	cfg     Config
	gossip  *membership.Cluster // read only by Run, and after a pause, which needs lastTick
	started atomic.Uint64       // no entry has a lower version; 0 after a restore
	groups  sync.Map            // the hash of the name to *Group
	wake    chan struct{}       // holds an element if a question may be due
	resumed chan struct{}       // see Resumed

	closed journal.Closed

	decoding chan struct{} // holds an element while a large answer is decoded and applied
	noting   sync.Mutex    // held while groups are told of a member's replicas; taken before mu

	// These show the state to callers that must take no lock. They change while mu is held.
	floor     atomic.Uint64 // values with a lower version are hidden
	shown     memberstate.Phase
	expects   atomic.Bool // see missed.Machine.ExpectsJournal; also true during a yield
	joined    task.Moment // when Joining last became false
	audience  atomic.Pointer[Audience]
	newcomers atomic.Pointer[Newcomers]
	settledAt task.Moment   // when settled last left 0
	settled   atomic.Uint64 // the serial of the view, if state.isSettled; else 0
	admits    atomic.Uint64 // settled, but 0 during an event: see TryBegin
	leftOut   atomic.Bool   // state.isLeftOut is true for some member
	anyStrays atomic.Bool   // see AnyMayHaveStrays
	catchesUp atomic.Bool   // missed.Gaps.IsCatchingUp is true for some member
	term      atomic.Int64  // roster.Roster.Term
	lastTick  atomic.Int64  // in ns since 1970; 0: pauses do not matter

	mu          sync.Mutex // guards following
	state       *state
	changed     chan struct{} // closed when the state changes; nil if nobody waits for that
	reporter    reporter
	doubted     uint64       // the version at which the member last caught up; a doubt hides lower ones
	lastState   missed.State // as last published
	lastAbsence time.Time    // when the absence was noticed that was last published
	dropping    int          // how many losses are being dropped
	hiddenSince time.Time    // see noteHiddenLocked

	emptied map[uint64]uint64 // the hash of a closed group's name to the round that tells of that
}

// Init prepares a Node that knows no other member.
func (n *Node) Init(cfg Config) {
	n.cfg = cfg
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
}

// Run asks other members and watches the clock, until the member is closed. gossip is nil if the
// member does not gossip. Then no write succeeds without it, and pauses do not matter.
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

func (n *Node) now() time.Time { return n.clockAt(time.Now()) }

// clockAt subtracts the time for which a simulation has suspended the clock of the member.
func (n *Node) clockAt(t time.Time) time.Time {
	if n.cfg.Machine.Stood != nil {
		return t.Add(-n.cfg.Machine.Stood())
	}
	return t
}

// update is change for an event after which a question may be due.
func (n *Node) update(event func(s *state, now time.Time)) {
	n.change(event)
	task.Signal(n.wake)
}

// change passes an event to the state machines, and publishes the result. It notes a pause first,
// so that an answer from before the pause cannot end the round after it.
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

// publishPeersLocked shows other goroutines to whom writes and entries may go.
func (n *Node) publishPeersLocked(now time.Time) {
	s := n.state
	n.expects.Store(s.missed.ExpectsJournal(now) || s.sides.yielding > 0)
	n.audience.Store(s.audience(n.audience.Load(), now))
	n.newcomers.Store(s.strays.Newcomers(n.newcomers.Load()))
	n.leftOut.Store(roster.Any(s.roster.Peers, s.isLeftOut))
	n.anyStrays.Store(roster.Any(s.roster.Peers, s.mayHaveStrays))
	catchesUp := roster.Any(s.roster.Peers, func(p *roster.Peer) bool { return s.missed.Gaps.IsCatchingUp(p.ID) })
	if n.catchesUp.Swap(catchesUp) && !catchesUp {
		task.Signal(n.resumed)
	}
}

// publishLocked shows other goroutines which entries are hidden, and which writes may begin.
func (n *Node) publishLocked(now time.Time) {
	s, present := n.state, n.state.missed.State()
	n.applyLossLocked()
	awaitsJournals := present.IsBehind() || s.missed.AwaitsLargerSide(now) || s.quorum.State() != quorum.Serving
	floor := uint64(0)
	switch {
	case awaitsJournals || s.roster.View.Unreached:
		floor = hidesAll
	case present == missed.Doubting || n.dropping > 0:
		floor = n.doubted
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

// await waits until done returns true, or ctx ends, and returns the last result of done. It calls
// done with the lock.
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

// applyLossLocked notes which entries are older than an absence, and begins to drop them if a
// journal is lost. What the member stores while it doubts is newer, so a loss spares it.
func (n *Node) applyLossLocked() {
	m := n.state.missed
	loss := m.Loss()
	caughtUp := n.lastState.IsBehind() && !m.State().IsBehind()
	if caughtUp || (loss.Values != 0 && n.lastState != missed.Doubting) {
		n.doubted = n.cfg.Clock.Now()
		if m.State() == missed.Doubting || loss.Values != 0 {
			n.detachFlights()
		}
	}
	n.lastState = m.State()
	if _, noticed := m.Absence(); !noticed.Equal(n.lastAbsence) {
		n.lastAbsence = noticed
		for g := range n.allGroups {
			g.beforeAbsence.Store(g.view.Load())
		}
	}
	if loss.Values == 0 {
		return
	}
	if loss.UpTo == 0 || loss.UpTo > n.doubted {
		loss.UpTo = n.doubted
	}
	m.ClearLoss()
	n.dropping++
	n.cfg.Tasks.Go(func() { n.drop(loss) })
}

// detachFlights keeps Gets from joining the loads that began before an absence. Their results are
// in doubt like the entries.
func (n *Node) detachFlights() {
	for g := range n.allGroups {
		g.cfg.Store.DetachFlights()
	}
}

// drop drops the entries of a loss.
func (n *Node) drop(loss missed.Loss) {
	addNames(n.cfg.Logger.Warn(), "missing_journals", loss.Missing).Stringer("drops", loss.Values).
		Msg("cannot sync missed writes from another member; dropping values that may be stale")
	for g := range n.allGroups {
		switch {
		case loss.Values == missed.Strays:
			g.cfg.Store.Drop(0, loss.UpTo, g.wasStray)
		case loss.Values == missed.All || g.cfg.HasOrigin:
			g.cfg.Store.Drop(0, loss.UpTo, anyKey)
		}
	}
	n.update(func(*state, time.Time) { n.dropping-- })
}

func (n *Node) allGroups(yield func(*Group) bool) {
	n.groups.Range(func(_, g any) bool { return yield(g.(*Group)) })
}

func (n *Node) group(hash uint64) (*Group, bool) {
	found, _ := n.groups.Load(hash)
	g, ok := found.(*Group)
	return g, ok
}

// SetView must be called after each change of the cluster, once writes go to the members of v.
func (n *Node) SetView(v View) {
	n.update(func(s *state, now time.Time) {
		if s.setView(v, now) && s.sides.canYield && s.local.HoldsValues() {
			n.beginYieldLocked(now)
		}
	})
}

// beginYieldLocked has the groups drop what they have loaded apart: see sides.go.
func (n *Node) beginYieldLocked(now time.Time) {
	var parted uint64
	if at := n.state.sides.meeting.parted; !at.IsZero() {
		parted = n.cfg.Clock.Now() - uint64(now.Sub(at))
	}
	started := n.cfg.Tasks.Go(func() {
		for g := range n.allGroups {
			if g.cfg.Yield != nil {
				g.cfg.Yield(parted)
			}
		}
		n.update(func(s *state, _ time.Time) { s.sides.yielding-- })
	})
	if started {
		n.state.sides.yielding++
	}
}

// Trusts reports whether the member may serve a value with a version.
func (n *Node) Trusts(version uint64) bool { return version >= n.floor.Load() }

// Resumed holds an element once the member may serve what it has hidden, or hand off what it has
// held back. It is for one receiver.
func (n *Node) Resumed() <-chan struct{} { return n.resumed }

// Phase returns what IsBehind and IsJoining read, for the packages below this one.
func (n *Node) Phase() *memberstate.Phase { return &n.shown }

// IsBehind reports whether the member hides all its entries until journals have come, or until it
// has a quorum.
func (n *Node) IsBehind() bool { return n.shown.Behind.Load() }

// IsJoining reports whether other members may not know this one yet.
func (n *Node) IsJoining() bool { return n.shown.Joining.Load() }

// IsSettled reports whether the member waits for no other one in the View with a serial.
func (n *Node) IsSettled(serial uint64) bool { return n.settled.Load() == serial }

// Joined returns when IsJoining last became false, or zero.
func (n *Node) Joined() time.Time { return n.joined.Time() }

// Term returns the longest Timing.Term among the members.
func (n *Node) Term() time.Duration { return time.Duration(n.term.Load()) }

// TookOver returns when the member last took over keys: now if it is still doing so, and zero if it
// never has.
func (n *Node) TookOver(now time.Time) time.Time {
	if at := n.settledAt.Time(); at.IsZero() || n.settled.Load() != 0 {
		return at
	}
	return now
}

// MayBeRunning returns the IDs of the members that have left the view lately, and are not known to
// have ended.
func (n *Node) MayBeRunning() map[uint64]bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.Misses.MayBeRunning(n.now())
}

// HasHadJournal reports whether the writes that a member has taken before it met this one have
// come, or whether it has said that this one has missed none.
func (n *Node) HasHadJournal(id ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.HasHadJournal(id)
}

// Forget makes MayBeRunning leave out the absent members of a name.
func (n *Node) Forget(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.missed.Misses.GiveUp(name)
}

// IsLeftOut reports whether this member has gone on without another one, which has not confirmed
// or caught up since. What that one holds may be old, and a write that it orders may reach nobody.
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
	if s.quorum.State() == quorum.Lost { // an unreached member needs no lease to catch up
		return !s.roster.View.Unreached || !s.missed.State().IsBehind()
	}
	return !n.shown.Behind.Load() && !s.missed.State().IsJoining()
}

// Leave waits for a term at most until the others have got what they need of the journal. Call it
// once the member is off its own ring. It reports whether the journal is lost for members that are
// away.
func (n *Node) Leave(ctx context.Context) (losesJournal bool) {
	ctx, cancel := context.WithTimeout(ctx, n.Term())
	defer cancel()
	n.await(ctx, func(s *state) bool { return s.missed.HasPassedOn(n.now()) })
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.LosesJournal(n.now())
}
