// Package authority answers one question for a member: may it serve or order this key now? It
// drives the state machine of package view, and publishes the results.
//
//   - A member serves from memory only while it has a lease.
//   - An owner acts on a key, which means to cache its loads, lend it and order its writes, only if
//     it has also owned the key in all views since the last cleared one. So keys that do not move
//     never stop.
//   - A member seals a view once the writes that began earlier have ended, and the copies of the
//     keys that it has lost are revoked. Their new owners act only after that.
//   - A member that has lost its identity drops its entries before it serves again.
//
// The files:
//
//	authority.go  the inputs of the state machine, and what follows each of them
//	lease.go      whether the member serves, and what calls do while it does not
//	claim.go      a group's part in the view
//	seal.go       the start and the end of a write, and the seal that waits for it
//	contacts.go   seeds, gossip, static lists, and evidence of death
//	send.go       the messages of the state machine
package authority

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Config holds a Node's settings and dependencies.
type Config struct {
	Context context.Context // ends when the member is closed
	Tasks   *task.Scope
	Logger  zerolog.Logger
	Clock   *hlc.Clock
	Peers   *peers.Set
	Recheck *recheck.Signal
	Machine machine.Machine
	Slow    *slow.Watch // the Node advances its clock

	Term       time.Duration // see view.Profile
	MinMembers int           // see node.Config
	HasSeeds   bool          // ExpectSeeds will be called
	FoundDelay time.Duration // see view.Config

	// Send delivers encoded messages to Node.Receive of another process, and returns its result.
	Send func(ctx context.Context, to view.Peer, messages []byte) (answers []byte, err error)

	// Drop must drop the entries that a change of the view makes stale. It is called both before
	// and after the view is published, because entries may arrive between the two. It must not
	// block.
	Drop func(from, to *view.View)

	// Reset must drop all entries, because the member has lost the identity formerID. No write
	// runs.
	Reset func(formerID uint64)

	// Suspended must end all other leases that rely on the monotonic clock, which may have stood
	// still. The member does not serve before it returns. It must not block.
	Suspended func()
}

// Node is the authority of one member. Its methods may be called concurrently. The zero value
// serves for ever.
type Node struct {
	cfg     Config
	started time.Time

	standing    atomic.Pointer[standing]
	isStopped   atomic.Bool
	hasWritten  atomic.Bool // see view.Progress.Wrote
	writes      atomic.Pointer[cohort]
	quorumFound task.Moment // when a lack of the quorum last ended
	lastReply   task.Moment // when another process last answered a message

	wake    chan struct{} // has an element if run must tick
	toSeal  chan struct{} // has an element if there is a new view to seal
	drained chan struct{} // has an element after the last write of an earlier cohort has ended

	claims  claims
	outbox  outbox
	silent  atomic.Pointer[silent]
	changed atomic.Pointer[chan struct{}] // closed when the standing or the view changes

	mu         sync.Mutex // guards following
	machine    *view.Node // nil before Start
	profile    view.Profile
	agreement  peers.Agreement // the last that was published
	cleanID    view.ID         // the store has no entries of an earlier identity than this
	skew       int64           // of the wall clock against the monotonic one, at the last input
	minMembers int
	suspension error  // see Suspend
	sealing    uint64 // the tag of the last view that sealViews was told of
	isIdle     bool   // run waits for wake
	hadLease   bool
	isLacking  bool
	hasLeft    bool
	contacts   contacts
}

// ticksPerTerm is how often the state machine's timers advance.
const ticksPerTerm = 10

// foundTerms is view.Config.FoundAfter for a MinMembers of 1, in terms. It follows the lease.
const foundTerms = 3

// Init prepares a Node, which does not serve before Start.
func (n *Node) Init(cfg Config) {
	n.cfg, n.started, n.minMembers = cfg, time.Now(), cfg.MinMembers
	n.wake, n.toSeal, n.drained = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	n.changed.Store(new(make(chan struct{})))
	n.writes.Store(new(cohort))
	n.standing.Store(&standing{skew: n.started.UnixNano()})
	n.contacts.expectsSeeds, n.contacts.exited = cfg.HasSeeds, make(map[uint64]bool)
}

// Start starts the protocol. self has all fields but Term and Groups. wrote is view.Config.Wrote.
func (n *Node) Start(process uint64, self view.Profile, wrote view.Moment) {
	n.mu.Lock()
	n.profile = self
	n.profile.Term = n.cfg.Term
	// JSON replaces invalid UTF-8, and a profile that no view can have would be proposed for ever.
	n.profile.Name = strings.ToValidUTF8(self.Name, "\uFFFD")
	n.profile.Zone = strings.ToValidUTF8(self.Zone, "\uFFFD")
	now := time.Now()
	n.skew = now.UnixNano() - int64(n.clock(now))
	n.machine = view.New(n.clock(now), view.Config{
		Process: process, Profile: n.profile, Born: now.UnixNano(), Seeds: n.contacts.seedAddrs(self.Addr),
		FoundDelay: n.cfg.FoundDelay, Wrote: wrote,
	})
	n.cleanID = n.machine.Self()
	n.mu.Unlock()
	n.input(func(now view.Time) {
		n.setFoundAfterLocked()
		n.applyContactsLocked(now)
		n.machine.Seal(now, n.machine.History().Last().Tag, 0)
	})
	n.cfg.Tasks.Go(n.run)
	n.cfg.Tasks.Go(n.sealViews)
}

// run advances the timers until the member is closed.
func (n *Node) run() {
	timer := time.NewTimer(0)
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
		if isIdle := n.tick(); !isIdle {
			timer.Reset(min(n.cfg.Term/ticksPerTerm, slow.TickEvery))
		}
	}
}

func (n *Node) tick() (isIdle bool) {
	n.input(func(now view.Time) {
		n.machine.Tick(now)
		n.findEvidenceLocked(now)
		isIdle = n.machine.IsIdle() && n.standing.Load().until == view.Forever
		n.isIdle = isIdle
	})
	return isIdle
}

// maxSkewChange is by how much the wall clock may gain on the monotonic one between two inputs.
// More means that the machine was suspended, or that its clock was set.
const maxSkewChange = 20 * time.Millisecond

// input calls the function do with the state machine locked, and then acts on the result. It does
// nothing before Start, and once the member is closed.
func (n *Node) input(do func(now view.Time)) { n.send(n.inputFor(do)) }

// inputFor is like input, but returns the messages instead of sending them.
func (n *Node) inputFor(do func(now view.Time)) []view.Message {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.machine == nil || n.cfg.Context.Err() != nil {
		return nil
	}
	read := time.Now()
	now := n.clock(read)
	skew := read.UnixNano() - int64(now)
	if skew-n.skew > int64(maxSkewChange) {
		n.machine.Suspended(now, time.Duration(skew-n.skew))
		n.cfg.Suspended()
		n.cfg.Recheck.Announce()
	}
	n.skew = skew
	do(now)
	n.publishLocked(now)
	if n.isIdle && (!n.machine.IsIdle() || n.standing.Load().until != view.Forever) {
		n.isIdle = false
		task.Signal(n.wake)
	}
	return n.machine.Drain()
}

// clock converts a reading of time.Now to the clock of the state machine.
func (n *Node) clock(read time.Time) view.Time { return n.clockAfter(read.Sub(n.started)) }

// clockAfter is clock for the monotonic time since n.started.
func (n *Node) clockAfter(running time.Duration) view.Time {
	now := running + time.Nanosecond
	if n.cfg.Machine.Stood != nil {
		now -= n.cfg.Machine.Stood()
	}
	return now
}

// publishLocked lets the rest of the member see the state machine's results.
func (n *Node) publishLocked(now view.Time) {
	m, old := n.machine, n.agreement
	next := peers.Agreement{Self: m.Self(), History: m.History(), Cleared: m.Cleared}
	if known, _ := m.Known(); known != nil && !m.IsFounded() {
		next.History = known
	}
	isNewIdentity := next.Self != old.Self
	if isNewIdentity {
		n.standing.Store(&standing{publishedAt: now, expectedUntil: n.standing.Load().expectedUntil, stuckFrom: view.Forever, skew: n.skew})
		n.cfg.Recheck.Announce()
	}
	n.hasWritten.Store(m.Wrote)
	if !isNewIdentity && next.Cleared == 0 && old.Cleared > 0 { // it served only for lack of seeds
		n.hadLease = false
	}
	hasChanged := isNewIdentity || next.Cleared != old.Cleared || len(next.History) != len(old.History) ||
		next.History.Last() != old.History.Last()
	if hasChanged {
		n.cfg.Clock.Observe(m.Clock)
		n.publishSilentLocked()
		n.dropFor(old, next)
		n.cfg.Peers.SetAgreement(next)
		n.dropFor(old, next)
		n.agreement = next
		n.logView(old, next)
		n.watchLocked()
	}
	if tag := m.History().Last().Tag; tag != n.sealing {
		n.sealing = tag
		task.Signal(n.toSeal)
	}
	if n.publishLeaseLocked(now) || hasChanged || m.HasLeft() != n.hasLeft {
		n.hasLeft = m.HasLeft()
		close(*n.changed.Swap(new(make(chan struct{}))))
	}
}

// dropFor calls Config.Drop for each view of next that follows the last one of old.
func (n *Node) dropFor(old, next peers.Agreement) {
	if old.Self != next.Self {
		return
	}
	from := old.History.Last()
	for _, v := range next.History {
		if v.Number > from.Number && v.Has(next.Self) && from.Has(next.Self) {
			n.cfg.Drop(from, v)
			from = v
		}
	}
}

// logView logs the exclusions and the drops in a new view.
func (n *Node) logView(old, next peers.Agreement) {
	if old.Cleared == 0 {
		return
	}
	log, from, to := &n.cfg.Logger, old.History.Last(), next.History.Last()
	if old.Self != next.Self {
		if me := from.Member(old.Self); !me.Leaving && len(from.Members) > 1 {
			log.Warn().Uint64("view", from.Number).Msg("this member was excluded from its cluster; dropping its entries and rejoining")
		}
		return
	}
	for _, m := range from.Members {
		if to.Fence > 0 && !to.Has(m.ID) {
			log.Warn().Str("member", m.Name).Uint64("view", to.Number).Msg("excluded a failed member from the cluster")
		}
	}
	switch {
	case from == to:
	case to.Drop == view.DropAll:
		log.Warn().Uint64("view", to.Number).Msg("most members have died, and may have accepted writes without this one; dropping entries")
	case to.Drop == view.DropReloadable:
		log.Warn().Uint64("view", to.Number).Msg("invalidations may have been lost while members were apart; dropping the entries that have an origin")
	}
}

// Changes returns a channel that is closed when the view changes, or the lease begins or ends.
func (n *Node) Changes() <-chan struct{} { return *n.changed.Load() }

// await waits until a condition holds, and returns false if ctx ends or the member closes first.
func (n *Node) await(ctx context.Context, holds func() bool) bool {
	for {
		changed := n.Changes()
		if holds() {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-n.cfg.Context.Done():
			return false
		}
	}
}

// AwaitView waits until a view meets a condition. It returns false if ctx ends, the member closes
// or it lacks its quorum first.
func (n *Node) AwaitView(ctx context.Context, meets func(*peers.View) bool) (ok bool) {
	n.await(ctx, func() bool {
		ok = meets(n.cfg.Peers.View())
		return ok || n.LacksQuorum()
	})
	return ok
}

// AwaitOpen waits until this member is in an open view, with no entries of an earlier identity. It
// returns false if ctx ends or the member closes first.
func (n *Node) AwaitOpen(ctx context.Context) (v *peers.View, ok bool) {
	ok = n.await(ctx, func() bool {
		v = n.cfg.Peers.View()
		return v.IsOpen && n.IsClean(v)
	})
	return v, ok && ctx.Err() == nil
}

// ID returns the member's identity. It changes when the member is excluded, or loses a merge.
func (n *Node) ID() uint64 { return n.cfg.Peers.View().ID }

// View returns the current view.
func (n *Node) View() *peers.View { return n.cfg.Peers.View() }

// Term returns the unit of waits for unresponsive members.
func (n *Node) Term() time.Duration { return n.cfg.Term }

// Transferred reports that this member has moved its entries for the view with a tag.
func (n *Node) Transferred(tag uint64) {
	n.input(func(now view.Time) { n.machine.Transferred(now, tag) })
}

// BeginLeave asks for a view in which this member holds no keys.
func (n *Node) BeginLeave() {
	n.claims.flush(n)
	n.input(func(now view.Time) { n.machine.Leave(now) })
}

// AwaitLeft waits after BeginLeave until the cluster no longer needs this member's vote. Its
// handoff must have ended, and what is left of its entries is lost. AwaitLeft returns false if ctx
// ends, or the member lacks its quorum first.
func (n *Node) AwaitLeft(ctx context.Context) (hasLeft bool) {
	n.await(ctx, func() bool {
		if v := n.View(); v.IsOpen && v.IsLeaving() {
			n.Transferred(v.Tag)
		}
		n.mu.Lock()
		hasLeft = n.machine.HasLeft()
		n.mu.Unlock()
		return hasLeft || n.IsStuck()
	})
	n.outbox.await(ctx)
	return hasLeft
}
