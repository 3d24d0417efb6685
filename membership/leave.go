package membership

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

const (
	// noWait is the timeout for calls to memberlist that wait until a message has been sent. They
	// cannot be interrupted, so awaitSent waits instead.
	noWait = time.Nanosecond

	// updateAttempts is how often to try to announce new metadata. memberlist silently drops them
	// if it refutes a suspicion against this member at the same moment.
	updateAttempts = 5
)

// Drain announces that this member is about to leave, so that the others take it off the ring. It
// returns once the announcement has been gossiped often enough to reach them, or immediately if
// there are no others. It fails with [ErrClosed] or ctx's error. After a context error, the
// announcement keeps spreading while c is open.
func (c *Cluster) Drain(ctx context.Context) error {
	return callError("announce that this member is draining", c.announceLeave(ctx, false))
}

// Leave leaves the cluster gracefully, so that the others notice immediately. It calls
// [Cluster.Drain] if that has not been done, waits until the others have been notified, and then
// closes c like [Cluster.Close]. If there are no other members, it does not wait. If ctx is done
// first, Leave still closes c, and returns ctx's error. If c is already closed, it returns
// [ErrClosed].
func (c *Cluster) Leave(ctx context.Context) error {
	defer c.Close() // always nil
	if !c.table.isLeaving() {
		// A member that leaves without a Drain looks dead. Spend at most half of the time on it.
		half, cancel := halfTime(ctx)
		defer cancel()
		if err := c.Drain(half); errors.Is(err, ErrClosed) {
			return err
		}
	}
	return callError("announce that this member is leaving", c.announceLeave(ctx, true))
}

// announceLeave tells the others that this member is about to leave, or has left.
func (c *Cluster) announceLeave(ctx context.Context, left bool) error {
	if c.isNameOfAnother() {
		return nil
	}
	var sent <-chan struct{}
	err := c.whileOpen(func() {
		c.table.startLeaving()
		self := c.Self()
		intent := &pb.Departure{Name: []byte(self.Name), Boot: self.Boot, Left: left}
		c.tellEach(intent)
		if left {
			_ = c.list.Leave(noWait) // times out: see updateMeta
		} else {
			c.updateMeta()
		}
		sent = c.broadcasts.addLeaveIntent(intent)
	})
	if err != nil {
		return err
	}
	return c.awaitSent(ctx, sent)
}

// tellEach sends the intent to each member. Gossip alone would take several intervals, and if most
// members leave at once, it would mostly go to them.
func (c *Cluster) tellEach(intent *pb.Departure) {
	for _, m := range c.Snapshot().Members {
		if m.Name != string(intent.Name) {
			c.sendNews(m, &pb.News{Departures: []*pb.Departure{intent}})
		}
	}
}

// halfTime returns a context that ends after half of the time that ctx has left.
func halfTime(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/2)
}

// isNameOfAnother reports whether the others know another member by this one's name. They would
// then take what this member says about itself for a message of the other one.
func (c *Cluster) isNameOfAnother() bool {
	claimant, open, taken := c.table.nameConflict()
	return taken || open && c.isNewerThan(claimant)
}

// updateMeta announces the metadata of this member if they have changed. It may block for a moment.
// It may be called after Close.
func (c *Cluster) updateMeta() {
	meta, _ := encodeMeta(c.table.selfMember())
	for range updateAttempts {
		if c.announcedMeta.Load() == string(meta) {
			return
		}
		_ = c.list.UpdateNode(noWait) // times out, but only after it has queued the metadata
	}
}

// awaitSent waits until sent is closed, or no other member is left. The queue of memberlist may
// overwrite a broadcast without finishing it. So awaitSent waits for no more intervals of gossip
// than a broadcast has transmissions, although each interval has room for several.
func (c *Cluster) awaitSent(ctx context.Context, sent <-chan struct{}) error {
	ctx, cancel := c.untilClosed(ctx)
	defer cancel()
	tick := time.Tick(c.cfg.Profile.GossipInterval)
	for range c.cfg.Profile.transmissions(c.table.size()) {
		if len(c.Snapshot().Members) <= 1 {
			return nil
		}
		select {
		case <-sent:
			return nil
		case <-tick:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// handleLeaveIntent handles the message that a member is about to leave, or has left. boot is the
// run that it concerns. The result is true if the message was new, and so must be passed on.
//
// Members send this message because memberlist reports a leave in the same way as a death, and may
// report it earlier, later or never.
func (t *table) handleLeaveIntent(name string, boot uint64, left bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, known := t.others[name]
	if !known {
		if last, ok := t.gone[name]; ok && last.Boot == boot { // it has just disappeared
			last.Draining = true
			t.gone[name] = last
		}
		return false
	}
	if m.Boot != boot || m.Draining && !left {
		return false
	}
	m.Draining = true
	if left {
		t.leftBoots[name] = boot
		t.dropLocked(m)
	} else {
		t.putLocked(m)
	}
	signal(t.changed)
	return true
}

// departures returns the members that have left, and that memberlist still takes for alive. A
// push-pull would otherwise bring them to members that have just joined.
func (t *table) departures() (left []*pb.Departure) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, boot := range t.leftBoots {
		if len(left) == maxLeft {
			break
		}
		left = append(left, &pb.Departure{Name: []byte(name), Boot: boot, Left: true})
	}
	return left
}

// applyIntentLocked adds what m has said about leaving to the state that memberlist reports, which
// may be older. It also reports whether m has left. A member that drains does so until it restarts.
func (t *table) applyIntentLocked(m Member) (Member, bool) {
	if boot, gone := t.leftBoots[m.Name]; gone && boot == m.Boot {
		return m, true
	}
	delete(t.leftBoots, m.Name)
	last := t.others[m.Name]
	m.Draining = m.Draining || last.Draining && last.Boot == m.Boot
	return m, false
}
