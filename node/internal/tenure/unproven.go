package tenure

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file applies missed.Debts to the groups that have an origin.

// unproven says which entries may lack the writes of a journal. It is never changed.
type unproven struct {
	debts   []missed.Debt
	started uint64 // see Node.started
	floor   uint64 // a debt that hides entries hides those with lower versions
}

// versions returns the range of versions that the debts withhold from other members, and the part
// of it that they hide, in the group with a hash.
func (u *unproven) versions(group uint64) (from, hiddenUntil, withheldUntil uint64) {
	from = u.started
	for _, d := range u.debts {
		if !d.Concerns(group) {
			continue
		}
		if !d.IsOwn {
			from = 0
		}
		if d.Hides {
			hiddenUntil = u.floor
		}
		if d.WithholdsAll {
			withheldUntil = math.MaxUint64
		}
	}
	return from, hiddenUntil, max(hiddenUntil, withheldUntil)
}

// Doubts reports whether a value of a group must be hidden, because a journal that this member
// lacks may have a write of its key. It takes no lock.
func (n *Node) Doubts(group string, version uint64) bool {
	u := n.unproven.Load()
	return u != nil && n.isUnproven(u, group, version, false)
}

// Proves reports whether a value of a group may go to another member or into a snapshot. That ends
// as soon as a journal is missing, while Doubts first waits for it.
func (n *Node) Proves(group string, version uint64) bool {
	u := n.unproven.Load()
	return u == nil || !n.isUnproven(u, group, version, true)
}

func (n *Node) isUnproven(u *unproven, group string, version uint64, isLeaving bool) bool {
	c, ok := n.group(hashOf(group))
	if !ok || !c.cfg.HasOrigin {
		return false
	}
	from, until, withheldUntil := u.versions(c.hash)
	if isLeaving {
		until = withheldUntil
	}
	return from <= version && version < until
}

// applyDebtsLocked publishes the debts, and starts to drop entries for those that were given up.
func (n *Node) applyDebtsLocked() {
	debts := &n.state.missed.Debts
	due, was := debts.TakeDue(), n.unproven.Load()
	if len(due.Hide) > 0 {
		n.debtFloor = n.cfg.Clock.Now()
	}
	if len(due.Drop) > 0 {
		n.givenUp = append(n.givenUp, due.Drop)
	}
	var u *unproven
	if all := slices.Concat(debts.Open(), slices.Concat(n.givenUp...)); len(all) > 0 {
		u = &unproven{debts: all, started: n.started.Load(), floor: n.debtFloor}
	}
	if was != nil && (u == nil || len(u.debts) < len(was.debts)) {
		n.cfg.Recheck.Reveal()
		task.Signal(n.resumed)
	}
	n.unproven.Store(u)
	if len(due.Hide) > 0 {
		n.cfg.Recheck.Announce()
		n.beginHiding(due.Hide, was)
	}
	if len(due.Drop) > 0 {
		n.cfg.Tasks.Go(func() { n.dropUnproven(&unproven{debts: due.Drop, started: u.started, floor: u.floor}) })
	}
}

// beginHiding logs why entries are hidden, unless some were before, and revokes their copies.
func (n *Node) beginHiding(debts []missed.Debt, was *unproven) {
	wasHiding := was != nil && slices.ContainsFunc(was.debts, func(d missed.Debt) bool { return d.Hides })
	if !wasHiding {
		addNames(n.cfg.Logger.Info(), "missing_journals", membersOf(debts)).
			Msg("cannot sync missed writes from an unreachable member; reloading older values until it responds")
	}
	n.cfg.Tasks.Go(func() {
		for c := range n.allClaims {
			if c.cfg.HasOrigin {
				c.cfg.Store.DropBetween(0, 0)
			}
		}
	})
}

// dropUnproven drops the entries that some debts hide. They stay hidden until it has ended.
func (n *Node) dropUnproven(u *unproven) {
	addNames(n.cfg.Logger.Warn(), "missing_journals", membersOf(u.debts)).
		Msg("cannot sync missed writes: a process that ran while this member was away has ended; dropping values that may be stale")
	for c := range n.allClaims {
		if from, until, _ := u.versions(c.hash); c.cfg.HasOrigin && until > 0 {
			c.cfg.Store.DropBetween(from, until)
		}
	}
	n.update(func(*state, time.Time) {
		n.givenUp = slices.DeleteFunc(n.givenUp, func(debts []missed.Debt) bool { return &debts[0] == &u.debts[0] })
	})
}

func membersOf(debts []missed.Debt) (names []string) {
	for _, d := range debts {
		names = append(names, d.Member)
	}
	return names
}

// partingTerms bounds how long before a gap the loads in place of the lost peer have begun.
const partingTerms = 5

// dropLoadedInPlace drops what this member has loaded in place of a peer, in the groups for which
// the peer's answer lacks writes of that time. A few such values are not worth all entries.
func (n *Node) dropLoadedInPlace(q question, a *pb.Message) {
	for _, hash := range a.PartialGroups {
		c, ok := n.group(hash)
		if !ok || !c.cfg.HasOrigin {
			continue
		}
		c.cfg.Store.DropStandIns(q.to.ID)
		if q.WantsContacts { // those from before the peer has left the view may be owned by now
			lastMissing := pb.Duration(a.PartialMs)
			parted := min(pb.Duration(q.AgeMs), lastMissing+roster.TogetherTerms*n.Term())
			from := n.cfg.Clock.Now() - uint64(parted+partingTerms*n.Term())
			c.cfg.Store.DropBetween(from, n.cfg.Clock.Before(lastMissing)+1)
		}
	}
}

// A journal that a leaving member passes on is kept in the journals of the receiver's groups. So a
// group has none of the contacts that were last seen before Claim.passedFor: it did not exist yet,
// or the member in between lacked it.

// markLackingLocked adds to the contacts of an answer which of the asker's groups lack their
// journals.
func (n *Node) markLackingLocked(a *pb.Message, groups []uint64, now time.Time) {
	for _, c := range slices.Concat(a.Contacts, a.PassedContacts) {
		if c.PassedMs == 0 {
			continue
		}
		seen := now.Add(-pb.Duration(c.SeenMs))
		for _, hash := range groups {
			if claim, ok := n.group(hash); !ok || seen.Before(claim.passedFor) {
				c.Lacking = append(c.Lacking, hash)
			}
		}
	}
}

// noteLackingLocked notes which groups lack the journals that an answer passes on.
func (n *Node) noteLackingLocked(a *pb.Message, now time.Time) {
	const rounding = 10 * time.Millisecond // of the ages in messages
	for _, c := range a.PassedContacts {
		seen := now.Add(rounding - pb.Duration(c.SeenMs))
		for _, hash := range c.Lacking {
			if claim, ok := n.group(hash); ok && seen.After(claim.passedFor) {
				claim.passedFor = seen
			}
		}
	}
}

// LostContacts returns what a snapshot must keep for members that are away: which processes have
// disappeared with their journals meanwhile. It is nil if there are none.
func (n *Node) LostContacts() []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	encoded, _ := proto.Marshal(&pb.Message{Contacts: n.state.missed.LostContacts(n.now())}) // cannot fail: it has no strings
	return encoded
}

// RestoreContacts takes the result of LostContacts that an earlier process has got some time ago.
func (n *Node) RestoreContacts(encoded []byte, ago time.Duration) {
	if saved, err := parse(encoded); err == nil { // a snapshot has checksums
		n.update(func(s *state, now time.Time) { s.missed.RestoreContacts(saved.Contacts, now.Add(-ago)) })
	}
}
