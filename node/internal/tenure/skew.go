package tenure

import (
	"math"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// While members are apart, only their clocks order their writes. If this member's clock is ahead,
// a value that was Set here before a write of the other side has the higher version, and survives
// that side's journal. So in a group with an origin, such a value must be newer by more than the
// skew. Otherwise it is dropped, and the origin decides.

// dropUnordered applies that rule to the journals in the answer a to the question q. Call it before
// they are applied.
func (n *Node) dropUnordered(q, a *pb.Message) {
	if a.SlowestClock == 0 { // an earlier release
		return
	}
	lag := int64(n.cfg.Clock.Wall() - a.SlowestClock)
	if len(a.EarlierLogs) > 0 && lag > n.passedLag.Load() {
		n.passedLag.Store(lag)
	}
	// GroupsAt is from before the answer, so the delay of the network does not pass for a skew.
	wereApart := q.WantsContacts || a.Replaced
	if !wereApart || q.GroupsAt <= a.SlowestClock {
		return
	}
	for _, part := range a.Logs {
		if g, ok := n.group(part.Group); ok && g.cfg.HasOrigin {
			g.dropSetWithin(part, q.GroupsAt-a.SlowestClock)
		}
	}
}

// dropSetWithin drops the values that were Set less than skew after a write in a journal. For
// the writes that the journal has lost, it raises their version instead.
func (g *Group) dropSetWithin(part *pb.Log, skew uint64) {
	if part.Lost != 0 {
		part.Lost += skew
	}
	var prefixes []*pb.Write
	latest := make(map[string]uint64)
	for _, w := range part.Writes {
		if w.Prefix {
			prefixes = append(prefixes, w)
		} else if held, ok := g.cfg.Cache.Peek(string(w.Key)); ok && hlc.IsWrite(held.Version) {
			latest[string(w.Key)] = max(latest[string(w.Key)], w.Version)
		}
	}
	if len(prefixes)+len(latest) == 0 {
		return
	}
	g.cfg.Store.Drop(0, math.MaxUint64, func(key string) bool {
		held, _ := g.cfg.Cache.Peek(key)
		isWithinSkew := func(write uint64) bool { return write < held.Version && held.Version < write+skew }
		isOfKey := func(w *pb.Write) bool { return strings.HasPrefix(key, string(w.Key)) && isWithinSkew(w.Version) }
		return hlc.IsWrite(held.Version) && (isWithinSkew(latest[key]) || slices.ContainsFunc(prefixes, isOfKey))
	})
}
