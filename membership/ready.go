package membership

import (
	"context"
	"errors"
	"slices"
	"time"
)

var errJoining = errors.New("this member has not joined the cluster yet")

// Ready returns nil if this member has joined a cluster, or has reason to believe that it is the
// first member. Otherwise the error says why not. Ready is fast, and does not use the network.
//
// A member is the first if it has no seeds, or if it is one of them and all others have refused
// connections for 5 s. A seed that is silent or invalid, or a name that does not resolve, may hide
// a running cluster. A member that is one of its seeds waits for those until 30 s after the first
// Join, unless another member has answered before.
//
// A member stays ready if it loses all others. It does not if it loses its name, or if members see
// each other but none can enter the ring. Each of those serves standalone, so only the oldest is
// ready.
func (c *Cluster) Ready() error {
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	found, isolated := c.Isolation()
	_, _, isNameTaken := c.table.nameConflict()
	_, isAddrTaken := c.aloneAtTakenAddr()
	isOneOfMany := found.Unreachable && found.Critical && !c.table.isOldest()
	switch state := c.addressBook.joinState(); {
	case isNameTaken, isAddrTaken, isOneOfMany:
	case found.Unreachable && !found.Critical: // it has found the ring, and uses the members there
		return nil
	case c.hasJoined.Load(), state.company == lastLeft, state.isFirst():
		return nil
	}
	if isolated {
		return found.asError()
	}
	return errJoining
}

// isFirst reports whether a member has reason to believe that no other one was running when it
// started. What a seed does later does not change that. Otherwise one member that starts with a
// wrong secret, or an outage of DNS, would take the only one that serves out of service.
func (s joinState) isFirst() bool {
	switch {
	case !s.hasSeeds, s.wasFirst:
		return true
	case !s.isOwnSeed, s.answered, isRejection(s.err):
		return false
	}
	isDecided := !s.isPending && !s.isRefusedNewly
	othersAreDown := isDecided && (s.err == nil || errors.Is(s.err, errRefused))
	mayBeDown := !s.hasMetOther && time.Since(s.firstJoinAt) >= seedGrace
	return othersAreDown || mayBeDown
}

// awaitsRefusals reports whether further refusals will soon make this member the first.
func (s joinState) awaitsRefusals() bool {
	return s.isOwnSeed && s.isRefusedNewly && !s.answered && s.company == neverMet
}

// noteJoined sets hasJoined. To have heard of others is not enough: a member that they cannot reach
// hears of them too, and then takes them for dead.
//
// Nor is it enough to be the first on the ring. The others have served alone, and their entries and
// writes are out of reach until they are there too. If they do not follow, they are at fault.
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

// isOldest reports whether no other member has a lower boot ID.
func (t *table) isOldest() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.others {
		if m.Boot < t.self.Boot {
			return false
		}
	}
	return true
}

// IsRejected reports whether the last attempt to join has failed because a seed rejected this member,
// for example for its key or its label.
func (c *Cluster) IsRejected() bool { return isRejection(c.addressBook.joinState().err) }
