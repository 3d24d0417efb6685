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
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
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
}

// Node runs the state machine of a member. Call Init before any other method. The methods may be
// called concurrently.
type Node struct {
	cfg     Config
	gossip  *membership.Cluster // read only by Run, and after a pause, which needs lastTick
	started atomic.Uint64       // the version from which on the member got anything
	groups  sync.Map            // the hash of the name to *Group
	wake    chan struct{}       // holds an element if a question may be due
	resumed chan struct{}       // see Resumed

	closed closedLogs

	decoding chan struct{} // holds an element while a large answer is decoded and applied
	noting   sync.Mutex    // held while groups are told of a member's replicas; taken before mu

	// These show the state to callers that must take no lock. They change while mu is held.
	floor     atomic.Uint64 // values with a lower version are hidden
	shown     standing.Phase
	expects   atomic.Bool // see state.expectsLog; also true during a yield
	joined    task.Moment // when Joining last became false
	audience  atomic.Pointer[Audience]
	newcomers atomic.Pointer[Newcomers]
	settledAt task.Moment   // when settled last left 0
	settled   atomic.Uint64 // the serial of the view, if state.isSettled; else 0
	admits    atomic.Uint64 // settled, but 0 during an event: see TryBegin
	leftOut   atomic.Bool   // state.isLeftOut is true for some member
	catchesUp atomic.Bool   // state.isCatchingUp is true for some member
	term      atomic.Int64  // state.Term
	lastTick  atomic.Int64  // in ns since 1970; 0: pauses do not matter

	mu          sync.Mutex // guards following
	state       *state
	changed     chan struct{} // closed when the state changes; nil if nobody waits for that
	doubted     uint64        // the version at which the last doubt began
	lastPhase   phase         // of the state that was last published
	lastAbsence time.Time     // doubt.began of that state
	dropping    int           // how many losses are being dropped

	emptied map[uint64]uint64 // the hash of a closed group's name to the round that tells of that
}

// Init prepares a Node that knows no other member.
func (n *Node) Init(cfg Config) {
	n.cfg, n.wake, n.resumed = cfg, make(chan struct{}, 1), make(chan struct{}, 1)
	n.started.Store(cfg.Clock.Now())
	n.decoding = make(chan struct{}, 1)
	n.state = newState(cfg.Timing, n, n.now())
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
		due, wait := n.step(interval)
		for _, q := range due {
			n.cfg.Tasks.Go(func() { n.ask(q) })
		}
		timer.Reset(wait)
	}
}

// step returns the questions that are due, and how long to wait for the next step.
func (n *Node) step(longest time.Duration) (due []question, wait time.Duration) {
	n.change(func(s *state, now time.Time) {
		s.tick(now)
		var next time.Time
		if n.gossip == nil && len(s.members) == 0 {
			longest = time.Hour // there is nothing to watch
		}
		if due, next = s.questions(now); next.IsZero() {
			next = now.Add(longest)
		}
		wait = min(next.Sub(now), longest)
		for _, m := range s.members {
			if m.isFenced() {
				wait = min(wait, m.fence.until.Sub(now))
			}
		}
	})
	return due, wait
}

func (n *Node) now() time.Time { return n.clockAt(time.Now()) }

func (n *Node) clockAt(t time.Time) time.Time {
	if n.cfg.Machine.Stood != nil {
		return t.Add(-n.cfg.Machine.Stood())
	}
	return t
}

// update is change for an event after which a question may be due.
func (n *Node) update(event func(s *state, now time.Time)) {
	n.change(event)
	signal(n.wake)
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// change passes an event to the state machine. A pause comes first, so that no event from before it
// ends the round after it.
func (n *Node) change(event func(s *state, now time.Time)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.admits.Store(0)
	now := n.now()
	if paused := n.pausedFor(now); paused > 0 {
		n.state.paused(now.Add(-paused), now)
		n.cfg.Leases.EndLeases()
		n.cfg.Logger.Warn().Dur("for_ms", paused).Msg("the process was paused: checking for missed writes")
	}
	event(n.state, now)
	n.expects.Store(n.state.expectsLog(now) || n.state.yields > 0)
	n.audience.Store(n.state.audience(n.audience.Load(), now))
	n.newcomers.Store(n.state.newcomers(n.newcomers.Load()))
	n.leftOut.Store(n.state.any(n.state.isLeftOut))
	catchesUp := n.state.any(n.state.isCatchingUp)
	if n.catchesUp.Swap(catchesUp) && !catchesUp {
		signal(n.resumed)
	}
	n.publishLocked()
	if n.lastTick.Load() != 0 { // last: a goroutine that sees this time must see the new floor
		n.lastTick.Store(now.UnixNano())
	}
}

// pausedFor returns how long the process was paused before a time, or 0. It uses the time of day,
// because the monotonic clock stands still while a machine sleeps.
func (n *Node) pausedFor(now time.Time) time.Duration {
	last := n.lastTick.Load()
	if jumped := time.Duration(now.UnixNano() - last); last != 0 && jumped > n.cfg.Timing.Pause {
		return jumped
	}
	return 0
}

// CheckPause hides what the member holds if the process was paused until a moment ago. Call it with
// the time of a request before that is served, and before anything is fetched. Hits in the process
// skip this check, which takes longer than a hit. For them, Run finds the pause a moment later.
func (n *Node) CheckPause(now time.Time) {
	if n.pausedFor(n.clockAt(now)) > 0 {
		n.update(func(*state, time.Time) {})
	}
}

// publishLocked shows the state to other goroutines, and begins to drop what is lost.
func (n *Node) publishLocked() {
	s, d := n.state, &n.state.doubt
	// What a member stores while it doubts is newer than its absence, so a loss spares it.
	caughtUp := n.lastPhase.isBehind() && !s.phase.isBehind()
	if caughtUp || (d.loss != noLoss && n.lastPhase != doubting) {
		n.doubted = n.cfg.Clock.Now()
	}
	if !d.began.Equal(n.lastAbsence) {
		n.lastAbsence = d.began
		for g := range n.allGroups {
			g.beforeAbsence.Store(g.view.Load())
		}
	}
	n.lastPhase = s.phase
	awaitsLogs := s.phase.isBehind() || s.awaitsLargerSide(n.now())
	if lost, upTo := d.loss, n.doubted; lost != noLoss {
		if d.spared != 0 {
			upTo = min(upTo, d.spared)
		}
		d.loss, d.spared = noLoss, 0
		n.dropping++
		n.cfg.Tasks.Go(func() { n.drop(lost, upTo) })
	}
	floor := uint64(0)
	switch {
	case awaitsLogs || s.view.Unreached:
		floor = hidesAll
	case s.phase == doubting || n.dropping > 0:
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
	n.shown.Behind.Store(awaitsLogs)
	n.term.Store(int64(s.Term))
	if n.shown.Joining.Load() && !s.phase.isJoining() {
		n.joined.Note()
	}
	n.shown.Joining.Store(s.phase.isJoining())
	n.publishSettledLocked()
	if floor < was {
		signal(n.resumed)
	}
	n.broadcastLocked()
}

func (n *Node) publishSettledLocked() {
	serial := uint64(0)
	if n.state.isSettled() {
		serial = n.state.view.Serial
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

// drop drops the values up to a version, because a log is missing.
func (n *Node) drop(lost loss, upTo uint64) {
	n.cfg.Logger.Warn().Msg("the journal of another member is missing: dropping the values that it may have replaced")
	for g := range n.allGroups {
		switch {
		case lost == loseStrays:
			g.cfg.Store.Drop(0, upTo, g.wasStray)
		case lost == loseAll || g.cfg.HasOrigin:
			g.cfg.Store.Drop(0, upTo, anyKey)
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
		s.setView(v, now)
		n.beginYieldLocked(now)
	})
}

// Trusts reports whether the member may serve a value with a version.
func (n *Node) Trusts(version uint64) bool { return version >= n.floor.Load() }

// Resumed holds an element once the member may serve what it has hidden, or hand over what it has
// held back. It is for one receiver.
func (n *Node) Resumed() <-chan struct{} { return n.resumed }

// Phase returns what IsBehind and IsJoining read, for the packages below this one.
func (n *Node) Phase() *standing.Phase { return &n.shown }

// IsBehind reports whether the member hides all that it holds, until others have sent their logs.
func (n *Node) IsBehind() bool { return n.shown.Behind.Load() }

// IsJoining reports whether other members may not know this one yet.
func (n *Node) IsJoining() bool { return n.shown.Joining.Load() }

// IsSettled reports whether the member waits for no other one in the View with a serial.
func (n *Node) IsSettled(serial uint64) bool { return n.settled.Load() == serial }

// Joined returns when IsJoining last became false, or zero.
func (n *Node) Joined() time.Time { return n.joined.Time() }

// WasJustPaused reports whether the process was paused until a moment ago.
func (n *Node) WasJustPaused() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.now().Sub(n.state.doubt.wokeAt) < n.Term()
}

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
	ids := make(map[uint64]bool)
	for id, m := range n.state.members {
		if !m.inView() && !m.forgotten && m.awaitsLogs(n.now()) {
			ids[uint64(id)] = true
		}
	}
	return ids
}

// HasHadLog reports whether the writes that a member has taken before it met this one have come, or
// whether it has said that this one has missed none.
func (n *Node) HasHadLog(id ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.state.members[id]
	return m != nil && m.hadLog
}

// Forget makes MayBeRunning leave out the absent members of a name.
func (n *Node) Forget(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range n.state.members {
		m.forgotten = m.forgotten || m.Name == name && !m.inView()
	}
}

// IsLeftOut reports whether this member has gone on without another one, which has not confirmed
// or caught up since. What that one holds may be old, and a write that it orders may reach nobody.
func (n *Node) IsLeftOut(id ID) bool {
	if !n.leftOut.Load() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.isLeftOut(n.state.members[id])
}

// AwaitLogs waits until IsBehind and IsJoining are false. It returns false if ctx ends first.
func (n *Node) AwaitLogs(ctx context.Context) bool { return n.await(ctx, n.hasLogs) }

func (n *Node) hasLogs(s *state) bool { return !n.shown.Behind.Load() && !s.phase.isJoining() }

// Leave waits for a term at most until the others have got what they need of the log. Call it once
// the member is off its own ring. It reports whether the log is lost for members that are away.
func (n *Node) Leave(ctx context.Context) (losesLog bool) {
	ctx, cancel := context.WithTimeout(ctx, n.Term())
	defer cancel()
	n.await(ctx, func(s *state) bool { return s.hasPassedOn(n.now()) })
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.losesLog(n.now())
}

// These methods implement local.

func (n *Node) holdsValues() bool {
	return n.anyGroup(func(g *Group) bool { return !g.cfg.Store.IsEmpty() })
}

func (n *Node) hasWritten() bool {
	return n.anyGroup(func(g *Group) bool { return !g.log.isEmpty() }) || !n.closed.isEmpty()
}

func (n *Node) hasReplicas() bool {
	return n.anyGroup(func(g *Group) bool { return g.cfg.Replicas > 1 })
}

// lacking also looks at the last view that each group has noted, because a member may have made the
// group since, and AnnounceStrays may be yet to come.
func (n *Node) lacking() (names []string) {
	for g := range n.allGroups {
		if noted := g.view.Load(); noted != nil {
			names = slices.AppendSeq(names, noted.Lacking)
			names = slices.AppendSeq(names, g.cfg.Members.View().Lacking)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (n *Node) version() uint64 { return n.cfg.Clock.Now() }

func (n *Node) isDropping() bool { return n.dropping > 0 }

func (n *Node) lags() bool { return n.gossip != nil && n.gossip.Lags() }

func (n *Node) suspected() time.Time { return n.clockAt(n.gossip.Suspected()) }

func (n *Node) anyGroup(is func(*Group) bool) bool {
	for g := range n.allGroups {
		if is(g) {
			return true
		}
	}
	return false
}
