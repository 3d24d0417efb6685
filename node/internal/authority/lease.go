package authority

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// graceTerms is for how long calls wait for a lease that has ended, or for the first one.
const graceTerms = 2

// standing is what a member may do. Only wallDue changes. Its times are those of the state machine.
type standing struct {
	publishedAt view.Time
	cleanID     uint64 // see Node.cleanID; 0 unless that is the current identity

	// The member serves until this time, by both clocks. Only the wall clock runs while a machine
	// is suspended. A machine that stops both is an exception in docs/trust.md, because its member
	// cannot tell these histories apart:
	//
	//  1. It has run all the time.
	//  2. It was stopped between two instructions, and the others have excluded it.
	until view.Time
	skew  int64 // see Node.skew

	wallDue atomic.Int64 // when wasSuspended next compares the clocks with skew

	clientUntil   view.Time // it can use the owners of a cluster in which it holds nothing
	expectedUntil view.Time // calls wait for a lease
	stuckFrom     view.Time // no view is about to come
}

// publishLeaseLocked replaces the standing, and reports whether a waiting call may now go on.
func (n *Node) publishLeaseLocked(now view.Time) (hasChanged bool) {
	m, old, grace := n.machine, n.standing.Load(), graceTerms*n.cfg.Term
	next := &standing{publishedAt: now, expectedUntil: n.cfg.FoundDelay + grace, stuckFrom: view.Forever, skew: n.skew}
	if since := m.LackingSince(); since != view.Forever {
		next.stuckFrom = max(next.expectedUntil, since+grace)
	}
	if m.Self() == n.cleanID {
		next.cleanID = peers.IDOf(n.cleanID)
	}
	switch v := n.cfg.Peers.View(); {
	case n.suspension != nil:
		next.expectedUntil = 0
	case len(v.Agreed.Last().Members) >= n.minMembers:
		next.expectedUntil = next.stuckFrom
		next.clientUntil = n.clientUntilLocked(v)
		if next.cleanID != 0 {
			next.until = m.Lease()
		}
	}
	n.standing.Store(next)
	if next.until < old.until {
		n.cfg.Recheck.Announce()
	}
	n.hadLease = n.hadLease || now < next.until
	wasLacking := n.isLacking
	n.noteLackingLocked(next.lacksAt(now))
	return wasLacking != n.isLacking || old.phase(old.publishedAt) != next.phase(now) || old.phase(now) != next.phase(now)
}

// phase is what calls can tell of a standing at one time.
type phase struct{ serves, isClient, isStuck, isClean bool }

func (s *standing) phase(now view.Time) phase {
	return phase{now < s.until, now < s.clientUntil, now >= s.stuckFrom, s.cleanID != 0}
}

func (s *standing) lacksAt(now view.Time) bool {
	return now >= max(s.until, s.clientUntil, s.expectedUntil)
}

// clientUntilLocked returns until when this member can send calls to the owners in v, without a
// lease. To hear from them is not enough, because it may be unable to connect.
func (n *Node) clientUntilLocked(v *peers.View) view.Time {
	replied := n.lastReply.Time()
	if replied.IsZero() {
		return 0
	}
	_, until := n.machine.Known()
	if v.IsLeaving() {
		until = view.Forever
	}
	return min(until, n.clock(replied)+graceTerms*n.cfg.Term)
}

func (n *Node) noteLackingLocked(isLacking bool) {
	if isLacking == n.isLacking {
		return
	}
	n.isLacking = isLacking
	if isLacking { // no view will end the requests that wait for the members that are cut off
		n.cfg.Tasks.Go(n.cfg.Peers.Reconnect)
		return
	}
	n.quorumFound.Note()
	n.cfg.Logger.Info().Msg("this member has a quorum; caching and accepting writes")
}

// ServesFor returns how much longer the member may serve from memory. It is not positive if the
// member has no lease. It reads the clock, unless the member is alone.
func (n *Node) ServesFor() time.Duration { return n.servesFor(new(uptime.Instant)) }

func (n *Node) servesFor(now *uptime.Instant) time.Duration {
	s := n.standing.Load()
	if s == nil || s.until == view.Forever {
		return view.Forever
	}
	running := now.Since(n.started)
	if n.wasSuspended(s, running) {
		return 0
	}
	// The caller may have read the clock before s was published, and s may end the lease at once.
	return s.until - max(n.clockAfter(running), s.publishedAt)
}

// Since is time.Since, for deadlines that derive from ServesFor. They are void if the machine was
// suspended, so Since announces that on Config.Recheck until the state machine has noticed it.
func (n *Node) Since(t time.Time) time.Duration {
	s, elapsed := n.standing.Load(), time.Since(t)
	if s != nil && s.until != view.Forever && n.wasSuspended(s, elapsed+t.Sub(n.started)) {
		n.cfg.Recheck.Announce()
	}
	return elapsed
}

// wasSuspended reports whether the machine was suspended after s was published, so that
// Config.Suspended has yet to be called. running is the monotonic time since n.started.
//
// To read the wall clock for each hit would double its cost. See uptime.CheckEvery for why it is
// enough to do so at times.
func (n *Node) wasSuspended(s *standing, running time.Duration) bool {
	if int64(running) < s.wallDue.Load() {
		return false
	}
	read := time.Now()
	if view.Time(read.UnixNano()-s.skew)-n.clock(read) > maxSkewChange {
		return true
	}
	s.wallDue.Store(int64(running + uptime.CheckEvery))
	return false
}

// Serves reports whether the member has a lease. All writes that have been acknowledged for the
// keys of which it has entries have then reached it.
func (n *Node) Serves() bool { return n.ServesFor() > 0 }

// ServesAt is Serves for a hit. That may take effect at any instant during its call.
func (n *Node) ServesAt(now *uptime.Instant) bool { return n.servesFor(now) > 0 }

// IsClean reports whether the store has no entries from before the identity in v.
func (n *Node) IsClean(v *peers.View) bool { return n.standing.Load().cleanID == v.ID }

// current returns the standing and the time. After a pause, it first tells the state machine.
func (n *Node) current() (*standing, view.Time) {
	now := n.clock(time.Now())
	if now > n.standing.Load().publishedAt+n.cfg.Term {
		n.input(func(now view.Time) { n.machine.Tick(now) })
	}
	return n.standing.Load(), now
}

// IsInCluster reports whether the member can send calls to the owners of their keys: it has a
// lease, or is a client of a working cluster.
func (n *Node) IsInCluster() bool {
	return n.Serves() || n.clock(time.Now()) < n.standing.Load().clientUntil
}

// LacksQuorum reports whether the member is in no cluster, and expects none soon. Calls then read
// through or fail, and do not wait.
func (n *Node) LacksQuorum() bool {
	if n.Serves() {
		return false
	}
	s, now := n.current()
	return s.lacksAt(now)
}

// IsStuck reports whether the member's lease rounds have failed for a while.
func (n *Node) IsStuck() bool {
	s, now := n.current()
	return now >= s.stuckFrom
}

// LackedQuorum reports whether the member has lacked its quorum at any moment after a time.
func (n *Node) LackedQuorum(since time.Time) bool {
	return n.LacksQuorum() || n.quorumFound.Time().After(since)
}

// AwaitCluster waits while a lease is about to come, and then returns IsInCluster.
func (n *Node) AwaitCluster(ctx context.Context) bool {
	if n.IsInCluster() {
		return true
	}
	n.await(ctx, func() bool { return n.IsInCluster() || n.LacksQuorum() })
	return n.IsInCluster()
}

// Stop makes the member store nothing from now on, because it has left or is being closed.
func (n *Node) Stop() { n.isStopped.Store(true) }

// IsStopped reports whether Stop was called.
func (n *Node) IsStopped() bool { return n.isStopped.Load() }

// Suspend keeps the member from serving, and from founding a cluster, for a reason. A nil reason
// ends that.
func (n *Node) Suspend(reason error) {
	n.editContacts(func(*contacts) { n.suspension = reason })
}

// SetMinMembers changes Config.MinMembers.
func (n *Node) SetMinMembers(count int) {
	n.input(func(view.Time) {
		n.minMembers = count
		n.setFoundAfterLocked()
	})
}

func (n *Node) setFoundAfterLocked() {
	var after time.Duration
	if n.minMembers == 1 {
		after = foundTerms * n.cfg.Term
	}
	n.machine.SetFoundAfter(after)
}

// Status describes a member's place in its cluster, for operators.
type Status struct {
	MinMembers int
	Suspension error // see Suspend
	HadLease   bool  // the process has served, and not just alone before it got its seeds

	// LacksGossip says that the process has seeds besides itself, but has never met another member
	// by gossip. Members that know its address from an earlier process may admit it all the same.
	LacksGossip bool

	// WaitingFor has the members of its last view that neither answer nor are known to be dead.
	WaitingFor []view.Member
	Since      time.Time // when the lease ended

	// Seeds is the number of seeds, and SilentSeeds has those that do not answer. They matter only
	// if the process knows no view.
	Seeds       int
	SilentSeeds []string
	IsSeed      bool
	IsSolitary  bool // it has no seed but itself
}

// Status returns the member's status.
func (n *Node) Status() Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := Status{MinMembers: n.minMembers, Suspension: n.suspension, HadLease: n.hadLease, Seeds: len(n.contacts.seeds.All)}
	isOther := func(addr string) bool { return addr != n.profile.Addr }
	hasOtherSeeds := slices.ContainsFunc(n.contacts.seedAddrs(n.profile.Addr), isOther)
	s.LacksGossip = hasOtherSeeds && !n.contacts.isStatic && !n.contacts.hasGossiped
	if n.machine == nil || n.machine.Lease() > n.clock(time.Now()) {
		return s
	}
	s.IsSolitary = !hasOtherSeeds
	s.WaitingFor, s.Since = n.machine.Missing(), n.started.Add(n.machine.LackingSince())
	for _, seed := range n.contacts.seeds.All {
		s.IsSeed = s.IsSeed || seed.IsSelf
		if !seed.IsSelf && !n.answersLocked(seed.HTTPAddr) {
			s.SilentSeeds = append(s.SilentSeeds, cmp.Or(seed.Addr, "a seed that is invalid or does not resolve"))
		}
	}
	return s
}

// answersLocked reports whether a process at an address answers greetings, or needs none because it
// waits for a founding with this one.
func (n *Node) answersLocked(addr string) bool {
	isAt := func(m view.Member) bool { return m.Addr == addr }
	return n.machine.Answers(addr) || (!n.machine.IsFounded() && slices.ContainsFunc(n.machine.History().Last().Members, isAt))
}

// Err returns why the member has no lease, for an error of a call.
func (n *Node) Err() error {
	s := n.Status()
	members := len(n.cfg.Peers.View().Agreed.Last().Members)
	switch {
	case s.Suspension != nil:
		return s.Suspension
	case len(s.WaitingFor) > 0:
		var names []string
		for _, m := range s.WaitingFor {
			names = append(names, m.Name)
		}
		return errors.New("waiting for " + abridge(names))
	case members < s.MinMembers:
		return fmt.Errorf("the cluster has %d of the required %d members", members, s.MinMembers)
	case len(s.SilentSeeds) > 0 && !s.HadLease:
		return fmt.Errorf("no cluster is founded yet, and %d of %d seeds do not answer: %s", len(s.SilentSeeds), s.Seeds, abridge(s.SilentSeeds))
	case s.Seeds > 0 && !s.IsSeed && !s.HadLease:
		return errors.New("this member is not among its seeds, and none of them has admitted it to a cluster yet")
	}
	return errors.New("the members have not agreed on a view with this one")
}

// abridge lists the first few of some names.
func abridge(names []string) string {
	const most = 8
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
