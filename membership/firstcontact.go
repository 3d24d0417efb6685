package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/rs/zerolog"
)

// A seed may answer at an address that it does not advertise: behind a load balancer, or behind a
// mapped port that it does not know of. In the second case the push-pull succeeds, and nothing else
// arrives. If that holds for all members, none enters the ring, and none can tell from the reports
// of others what is wrong. This file detects that.

// contactSeed does a push-pull with an address of a seed. It returns errSelf if only this member
// itself can have answered, as it does at its own mapped port.
func contactSeed(ctx context.Context, c *Cluster, addr netip.AddrPort) error {
	if err := pushPullWithSeed(ctx, c, addr); err != nil {
		return err
	}
	c.identifySeed(addr)
	if !hasAnswerOfOther(c) {
		return errSelf
	}
	if c.table.isMemberAddr(addr) {
		c.addressBook.seedIsAsAdvertised.Store(true)
	}
	return nil
}

// pushPullWithSeed also finds out why a seed has closed the stream. A seed that over a hundred
// members join at once closes streams too, just like one with another secret. So that cause is
// reported only if a second push-pull confirms it.
func pushPullWithSeed(ctx context.Context, c *Cluster, addr netip.AddrPort) error {
	began := time.Now()
	err := <-c.pushPull(ctx, anyMember, addr)
	if !errors.Is(err, errHungUp) {
		return err
	}
	cause := c.explainHangUp(ctx, addr, time.Since(began))
	if errors.Is(cause, errOtherSecret) {
		err = <-c.pushPull(ctx, anyMember, addr)
		if err == nil {
			return nil
		}
	}
	return cmp.Or(cause, err)
}

// hasAnswerOfOther reports whether c has ever heard of another member, under any name.
func hasAnswerOfOther(c *Cluster) bool {
	_, contested, _ := c.table.nameConflict()
	return contested || c.table.hasMetOthers() || c.ownAddr.claimant.Load() != nil
}

// AwaitsReach reports whether this member has met others, and they have never reached it. That
// lasts for a moment in each first join, and for ever if it advertises a wrong address.
func (c *Cluster) AwaitsReach() bool { return !c.hasJoined.Load() && hasAnswerOfOther(c) }

// maxContactAddrs limits the members that a firstContact tries.
const maxContactAddrs = 4

// firstContact has members that this one has met through a seed while nobody is on the ring. It
// keeps their addresses, because the table drops members that do not answer.
type firstContact struct {
	c     *Cluster
	addrs []netip.AddrPort // that they advertise; empty if there is nothing to check
}

// newFirstContact must be called just after a seed has answered.
func newFirstContact(c *Cluster) firstContact {
	t := c.table
	t.mu.Lock()
	defer t.mu.Unlock()
	f := firstContact{c: c}
	if !t.hasNoRingLocked() {
		return f
	}
	for _, m := range t.others {
		if len(f.addrs) < maxContactAddrs {
			f.addrs = append(f.addrs, m.addr())
		}
	}
	return f
}

// check returns an error if there is still no ring, and none of the members answers at the address
// that it advertises. It returns nil if that is not known before ctx ends.
func (f firstContact) check(ctx context.Context) error {
	if !f.isInDoubt() || f.c.table.mayEnterRing() {
		return nil
	}
	// At this member's own address, an answer would prove nothing.
	addrs := slices.DeleteFunc(slices.Clone(f.addrs), f.c.isOwnAddr)
	if len(addrs) > 0 && firstSuccess(ctx, f.c.pushPull(ctx, knownMember, addrs...), len(addrs)) == nil {
		f.c.addressBook.noteContact(nil)
		return nil
	}
	if ctx.Err() != nil || !f.isInDoubt() {
		return nil //nolint:nilerr // a seed has answered, and rejoinLoop checks again
	}
	found := Isolation{
		Critical: true,
		Cause:    fmt.Sprintf("a seed has responded, but no member is reachable at its advertised gossip address, such as %s", f.addrs[0]),
		Remedy:   "check the advertised addresses; " + f.c.cfg.mappedPortRemedy(),
	}
	f.c.addressBook.noteContact(&found)
	return found.asError()
}

// logFailure is check for members that were met in the background.
func (f firstContact) logFailure(ctx context.Context) {
	if !f.isInDoubt() {
		return
	}
	f.c.awaitSettled(ctx)
	if err := f.check(ctx); err != nil {
		f.c.log.once("no cluster", logEvent{level: zerolog.ErrorLevel, text: "cannot form a cluster; retrying", err: err})
	}
}

func (f firstContact) isInDoubt() bool {
	if len(f.addrs) == 0 || f.c.addressBook.seedIsAsAdvertised.Load() {
		return false
	}
	t := f.c.table
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hasNoRingLocked()
}

// hasNoRingLocked reports whether this member waits to enter the ring, and no other one is on it.
func (t *table) hasNoRingLocked() bool {
	return t.self.Reach == Unreached && !t.leaving && !t.nameTaken && t.othersOnRing == 0
}

// noteJoined sets hasJoined. To have heard of others is not enough: a member that they cannot reach
// hears of them too, and then takes them for dead.
//
// Nor is it enough to be the first on the ring. Members that have met must all be there before they
// can form a cluster. If they do not follow, they are at fault.
func (c *Cluster) noteJoined(s Snapshot) {
	if c.hasJoined.Load() || s.NameTaken || len(s.Members) < 2 {
		return
	}
	self := c.Self().Name
	switch {
	case !slices.ContainsFunc(s.Members, func(m Member) bool { return m.Name == self && m.onRing() }):
	case slices.ContainsFunc(s.Members, func(m Member) bool { return m.Name != self && m.onRing() }):
		c.setJoined()
	default:
		time.AfterFunc(serveAloneAfter, c.setJoined)
	}
}

func (c *Cluster) setJoined() {
	if c.hasJoined.CompareAndSwap(false, true) {
		close(c.joined)
	}
}

// awaitFollowers waits for the others if this member is the first on the ring.
func (c *Cluster) awaitFollowers(ctx context.Context) {
	if c.hasJoined.Load() || !c.table.selfMember().onRing() || len(c.Snapshot().Members) < 2 {
		return
	}
	select {
	case <-c.joined:
		c.awaitSettled(ctx)
	case <-time.After(serveAloneAfter):
	case <-ctx.Done():
	}
}
