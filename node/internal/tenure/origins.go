package tenure

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// An entry does not say from which origin it was loaded, and it may have moved since. So a group is
// purged when its members stop using an origin:
//
//   - A member that changes its origin purges the group itself.
//   - A process may also just end, and its successor may not know its origin. So questions and
//     answers say which origin each group has. A member that has met another origin purges the
//     group once no peer has one.
//
// Members with different origins still form one cache, so that each gets the other's writes.

// originTag identifies a group's origin in a message. 0 matches any origin.
type originTag uint64

// purgedBit is set in the tag of a member that has purged the group when it got that origin.
const purgedBit originTag = 1

func tagOf(id string) originTag {
	if id == "" {
		return 0
	}
	return originTag(xxhash.Sum64String(id)) &^ purgedBit
}

func (t originTag) differsFrom(other originTag) bool {
	t, other = t&^purgedBit, other&^purgedBit
	return t != 0 && other != 0 && t != other
}

// origins is what a member knows of the origins of one group.
type origins struct {
	own     atomic.Uint64 // an originTag; changes while mu is held
	isMixed atomic.Bool   // see Claim.MayHaveOtherOrigin; changes while mu is held

	mu         sync.Mutex // guards following
	others     map[ID]*otherOrigin
	needsPurge bool // a peer has stopped using another origin, without a purge
}

// otherOrigin is a peer that has reported another origin.
type otherOrigin struct {
	tag       originTag
	heard     time.Time
	wasInView bool // its message may arrive before the group's view has it
}

const (
	// awaitViewFor is how long a peer's origin is remembered if the peer does not enter the view.
	awaitViewFor = time.Minute

	// tellOriginsAfter lets one round announce the changes of many groups, because each of its
	// questions lists all groups.
	tellOriginsAfter = 100 * time.Millisecond
)

// MayHaveOtherOrigin reports whether the store may have values that a peer has loaded from another
// origin. It takes no lock.
func (c *Claim) MayHaveOtherOrigin() bool { return c.origins.isMixed.Load() }

// ChangeOrigin replaces ClaimConfig.OriginID, and reports whether that is a change. If so, it has
// called ClaimConfig.PurgeHere, and the caller must purge the group on all members.
func (c *Claim) ChangeOrigin(id string) bool {
	o, tag := &c.origins, tagOf(id)
	isSame := func() bool { return originTag(o.own.Load())&^purgedBit == tag }
	if !c.cfg.HasOrigin || isSame() { // a program may call this for each load
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if isSame() {
		return false
	}
	c.cfg.PurgeHere()
	o.own.Store(uint64(tag | purgedBit))
	for peer, other := range o.others {
		if !other.tag.differsFrom(tag) {
			delete(o.others, peer)
		}
	}
	o.needsPurge = false
	o.isMixed.Store(len(o.others) > 0)
	c.node.exchangeOrigins()
	return true
}

// exchangeOrigins soon begins a round, in which this member and all peers report their origins.
func (n *Node) exchangeOrigins() {
	if n.willTellOrigins.Swap(true) {
		return
	}
	n.cfg.Tasks.Go(func() {
		if task.Sleep(n.cfg.Context, tellOriginsAfter) {
			n.willTellOrigins.Store(false)
			n.update(func(s *state, now time.Time) { s.addGroup(now) })
		}
	})
}

// noteOrigin records the origin that the sender of a message has for the group with index i.
func (c *Claim) noteOrigin(message *pb.Message, i int) {
	o, peer := &c.origins, ID(message.From)
	var tag originTag
	if i < len(message.Origins) {
		tag = originTag(message.Origins[i])
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	other := o.others[peer]
	switch {
	case tag.differsFrom(originTag(o.own.Load())):
		if o.others == nil {
			o.others = make(map[ID]*otherOrigin)
		}
		o.others[peer] = &otherOrigin{tag: tag, heard: time.Now(), wasInView: other != nil && other.wasInView}
	case other != nil:
		delete(o.others, peer)
		o.needsPurge = o.needsPurge || tag&purgedBit == 0
	default:
		return
	}
	c.checkOriginsLocked()
}

// CheckOrigins must be called after each change of the group's view.
func (c *Claim) CheckOrigins() {
	c.origins.mu.Lock()
	defer c.origins.mu.Unlock()
	if len(c.origins.others) > 0 {
		c.checkOriginsLocked()
	}
}

// checkOriginsLocked purges the group if the last peer with another origin has gone.
func (c *Claim) checkOriginsLocked() {
	o, v := &c.origins, c.cfg.Members.View()
	inView := make(map[ID]bool, len(v.Others))
	for _, p := range v.Others {
		inView[ID(p.ID)] = !v.Lacks(p)
	}
	allAgree := true
	for peer, other := range o.others {
		switch {
		case inView[peer]:
			other.wasInView = true
			allAgree = false
		case other.wasInView || time.Since(other.heard) > awaitViewFor:
			o.needsPurge = o.needsPurge || other.wasInView
			delete(o.others, peer)
		}
	}
	if allAgree && o.needsPurge {
		o.needsPurge = false
		c.cfg.PurgeHere()
		c.node.cfg.Tasks.Go(c.cfg.PurgeAll)
	}
	o.isMixed.Store(!allAgree)
}
