package membership

import (
	"context"
	"fmt"
	"slices"

	"github.com/rs/zerolog"
)

// NameTakenError is returned by [Cluster.Join] if another live member has this member's name.
// [Snapshot.NameTaken] describes the consequences.
type NameTakenError struct {
	Name   string
	Holder string // IP:port of the other member's gossip
}

func (e *NameTakenError) Error() string {
	return fmt.Sprintf("member name %q is already in use by a live member at %s; give each member a unique name", e.Name, e.Holder)
}

// checkName returns a *NameTakenError if another live member has this member's name and that is
// found out before ctx ends. By then, the snapshot shows it too.
func (c *Cluster) checkName(ctx context.Context) error {
	done := make(chan error, 1)
	if err := c.spawn(func() { done <- c.yieldName(false) }); err != nil {
		return err
	}
	select {
	case err := <-done:
		if err != nil {
			_ = c.flush(ctx) // fails only if ctx has ended
		}
		return err
	case <-ctx.Done(): // announceLoop will find out
		return nil
	}
}

// yieldName gives up this member's name if the claimant is alive and started first. If insisted is
// set, the others stick to the claimant, and it need not have started first. It returns a
// *NameTakenError, or nil if this member keeps its name.
func (c *Cluster) yieldName(insisted bool) error {
	claimant, open, taken := c.table.nameConflict()
	if !open {
		return nil
	}
	if !taken {
		hasPriority := insisted || c.isNewerThan(claimant)
		if !hasPriority || !c.isAlive(claimant) {
			return nil
		}
		text := "member name is already in use; this member owns no keys until the other member with that name leaves or fails"
		if claimant.GossipAddr == c.Self().GossipAddr {
			text = "another member with the same name already uses the address " + claimant.HTTPAddr +
				", so this member owns no keys; give each member a unique name and advertised address"
		}
		c.table.setNameTaken()
		c.log.once("taken "+claimant.GossipAddr, logEvent{
			level: zerolog.ErrorLevel, name: claimant.Name, addr: c.Self().GossipAddr, holder: claimant.GossipAddr,
			text: text,
		})
	}
	return &NameTakenError{Name: claimant.Name, Holder: claimant.GossipAddr}
}

// isNewerThan reports whether this member started after claimant, judged by their clocks. If both
// advertise the same address, others reach the claimant there, so this member counts as newer.
func (c *Cluster) isNewerThan(claimant Member) bool {
	self := c.Self()
	if self.GossipAddr == claimant.GossipAddr {
		return true
	}
	if self.Boot != claimant.Boot {
		return self.Boot > claimant.Boot
	}
	return self.GossipAddr > claimant.GossipAddr
}

// isAlive contacts claimant. It is alive if a member answers at its address, unless a member with
// another name is known to be there.
func (c *Cluster) isAlive(claimant Member) bool {
	if <-c.pushPull(c.ctx, knownMember, claimant.addr()) != nil {
		return false
	}
	now, open, _ := c.table.nameConflict()
	isOther := func(m Member) bool { return m.GossipAddr == claimant.GossipAddr && m.Name != claimant.Name }
	return open && now.GossipAddr == claimant.GossipAddr && !slices.ContainsFunc(c.Snapshot().Members, isOther)
}

// noteClaimant records that m was announced under this member's name. A new round of
// acknowledgements finds out whose name it is.
func (t *table) noteClaimant(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.claimant == m {
		return
	}
	if t.nameTaken {
		signal(t.changed)
	}
	t.claimant = m
	t.startRoundLocked()
}

// nameConflict returns the other member announced under this one's name. open reports whether there
// is one, and taken whether it has been found to have the name.
func (t *table) nameConflict() (claimant Member, open, taken bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.claimant, t.claimant != Member{}, t.nameTaken
}

// setNameTaken records that the claimant has the name.
func (t *table) setNameTaken() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.nameTaken {
		t.nameTaken = true
		signal(t.changed)
	}
}
