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
//
// The same holds for a value that was loaded after such an earlier write of this side, because
// Store.Learn takes a write with a lower version for one that it knows. Such a value must be newer
// by the origin's lag too.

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

// notePassedLag notes how far the clocks of the journals that an answer passes on are behind.
func (n *Node) notePassedLag(a *pb.Message) {
	if a.SlowestClock == 0 || len(a.EarlierLogs) == 0 {
		return
	}
	lag := int64(n.cfg.Clock.Wall() - a.SlowestClock)
	if lag > n.passedLag.Load() {
		n.passedLag.Store(lag)
	}
}

// dropUnordered applies that rule to the journals in a message from a member that was apart from
// this one. Call it before they are applied.
func (n *Node) dropUnordered(m *pb.Message) {
	if m.SlowestClock == 0 { // the peer does not report the slowest clock
		return
	}
	// The delay of the message counts as skew, which is the safe side.
	now := n.cfg.Clock.Fastest() + uint64(max(-n.clockStep(), 0))
	for _, part := range m.Logs {
		c, ok := n.group(part.Group)
		if !ok || !c.cfg.HasOrigin {
			continue
		}
		c.KeepApart()
		if now > m.SlowestClock {
			c.dropWithin(part, now-m.SlowestClock)
		}
	}
}

// KeepApart must be called before writes of another side are applied. The journal would merge them
// with this member's own, whose versions the other side needs for the same rule.
func (c *Claim) KeepApart() { c.journal.EndChunk() }

// unordered is the versions that may be newer than a write of a key or prefix only by the skew.
type unordered struct {
	key           string
	after, before uint64
	loadsBefore   uint64 // replaces before for loaded values; 0 if Store.Learn deals with them
}

func (u unordered) has(version uint64) bool {
	if hlc.IsWrite(version) {
		return u.after < version && version < u.before
	}
	return u.after < version && version < u.loadsBefore
}

// dropWithin drops the values that are newer than a write in a journal by less than skew. For the
// writes that the journal has lost, it raises their version instead.
func (c *Claim) dropWithin(part *pb.Log, skew uint64) {
	if part.Lost != 0 {
		part.Lost += skew
	}
	var prefixes []unordered
	keys := make(map[string]bool)
	for _, w := range part.Writes {
		key := string(w.Key)
		last := c.cfg.Store.MinVersion(key)
		u := unordered{key: key, after: w.Version, before: w.Version + skew}
		if last > w.Version {
			u.loadsBefore = u.before + uint64(c.cfg.OriginLag)
		}
		if w.Prefix {
			prefixes = append(prefixes, u)
			continue
		}
		held, _ := c.cfg.Cache.Peek(key)
		if u.has(max(held.Version, last)) { // without an entry, a load may be running
			keys[key] = true
		}
	}
	if len(prefixes)+len(keys) == 0 {
		return
	}
	c.cfg.Store.Drop(0, math.MaxUint64, func(key string) bool {
		covers := func(u unordered) bool {
			if !strings.HasPrefix(key, u.key) {
				return false
			}
			held, _ := c.cfg.Cache.Peek(key)
			return u.has(held.Version)
		}
		return keys[key] || slices.ContainsFunc(prefixes, covers)
	})
}
