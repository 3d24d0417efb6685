package tenure

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// While members are apart, only their clocks order their writes. If this member's clock is ahead,
// a value that was Set here before a write of the other side has the higher version, and survives
// that side's journal. So in a group with an origin, such a value must be newer by more than the
// skew. Otherwise it is dropped, and the origin decides.

// slowestClock returns pb.Message.SlowestClock.
func (n *Node) slowestClock() uint64 {
	return n.cfg.Clock.Wall() - uint64(n.passedLag.Load()) - uint64(max(n.clockStep(), 0))
}

// clockStep returns how far the wall clock was set forward since the start. A skew that has been
// corrected is still in the earlier versions.
func (n *Node) clockStep() time.Duration {
	now := time.Now()
	return now.Round(0).Sub(n.born) - now.Sub(n.born)
}

// dropUnordered applies that rule to the journals in the answer a to the question q. Call it before
// they are applied.
func (n *Node) dropUnordered(q, a *pb.Message) {
	if a.SlowestClock == 0 { // the peer does not report the slowest clock
		return
	}
	lag := int64(n.cfg.Clock.Wall() - a.SlowestClock)
	if len(a.EarlierLogs) > 0 && lag > n.passedLag.Load() {
		n.passedLag.Store(lag)
	}
	// The delay of the answer counts as skew, which is the safe side.
	now := n.cfg.Clock.Now() + uint64(max(-n.clockStep(), 0))
	wereApart := q.WantsContacts || a.Replaced
	if !wereApart {
		return
	}
	for _, part := range a.Logs {
		c, ok := n.group(part.Group)
		if !ok || !c.cfg.HasOrigin {
			continue
		}
		c.journal.EndChunk() // the peer needs this member's own versions for the same rule
		if now > a.SlowestClock {
			c.dropSetWithin(part, now-a.SlowestClock)
		}
	}
}

// dropSetWithin drops the values that were Set less than skew after a write in a journal. For
// the writes that the journal has lost, it raises their version instead.
func (c *Claim) dropSetWithin(part *pb.Log, skew uint64) {
	if part.Lost != 0 {
		part.Lost += skew
	}
	isUnordered := func(key string, w *pb.Write) bool {
		held, _ := c.cfg.Cache.Peek(key)
		return hlc.IsWrite(held.Version) && w.Version < held.Version && held.Version < w.Version+skew
	}
	var prefixes []*pb.Write
	unordered := make(map[string]bool)
	for _, w := range part.Writes {
		if w.Prefix {
			prefixes = append(prefixes, w)
		} else if isUnordered(string(w.Key), w) {
			unordered[string(w.Key)] = true
		}
	}
	if len(prefixes)+len(unordered) == 0 {
		return
	}
	c.cfg.Store.Drop(0, math.MaxUint64, func(key string) bool {
		invalidates := func(w *pb.Write) bool { return strings.HasPrefix(key, string(w.Key)) && isUnordered(key, w) }
		return unordered[key] || slices.ContainsFunc(prefixes, invalidates)
	})
}
