package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/gap"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// After a gap, writes may have missed this node: see package gap. An entry from before the end of
// the gap is revalidated before it is served or given to others. To revalidate an entry is to ask
// another member whether it is still current.

// isJoining reports whether members may not know this node, so that it stores nothing.
func (n *Node) isJoining() bool {
	v := n.peers.View()
	return !v.Static && (v.OffRing || n.gap.IsJoining())
}

// isOffRing reports whether others do not see this node on the ring. A writer that takes it for an
// owner nevertheless knows the process that had the same address before.
func (n *Node) isOffRing() bool {
	v := n.peers.View()
	return n.cluster != nil && !v.Static && (v.OffRing || len(v.Others) == 0 && !n.cluster.IsAlone())
}

// mayMissWrites reports whether writes may be missing this node now.
func (n *Node) mayMissWrites() bool { return n.gap.TrustedFrom() == gap.Untrusted || n.isJoining() }

// missedWritesUntil returns until when writes may have missed this node: now if they still may, and
// zero if none has.
func (n *Node) missedWritesUntil(now time.Time) time.Time {
	if n.mayMissWrites() {
		return now
	}
	return n.gap.MissedUntil()
}

// missedWritesUntil is the same for a group, which was told of no writes before it was made.
func (g *Group) missedWritesUntil(now time.Time) time.Time {
	until := g.node.missedWritesUntil(now)
	if mayHaveOthers := g.node.cluster != nil || len(g.members.View().Others) > 0; mayHaveOthers && g.made.After(until) {
		return g.made
	}
	return until
}

// watchForGaps tracks gaps, and revalidates what is held after them, until the node is closed.
func (n *Node) watchForGaps() {
	interval := n.gap.Start(n.cluster)
	n.tasks.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		var s sweep
		for {
			select {
			case <-n.ctx.Done():
				return
			case <-tick.C:
			}
			if running := n.cfg.machine.Running; running != nil {
				running()
			}
			n.gap.Tick()
			n.sweepWhenDue(&s, time.Now())
		}
	})
}

// needsRevalidation reports whether an entry may be older than a write that missed this node.
func (g *Group) needsRevalidation(key string, version uint64) bool {
	return !g.node.gap.Trusts(version) && !g.wasRevalidated(key, version) || g.flights.IsRemoved(key, version)
}

// holds reports whether the store has something for a key, even if that needs revalidation.
func (g *Group) holds(key string) bool {
	_, ok := g.store.Get(key)
	return ok
}

func (g *Group) wasRevalidated(key string, version uint64) bool {
	from := g.node.gap.TrustedFrom()
	return version >= from || g.flights.WasRevalidated(g.space.Hash(key), version, from)
}

// revalidate answers with an entry that this node holds and does not trust, if it is still current.
func (g *Group) revalidate(ctx context.Context, hash uint64, key string) (a flight.Answer, ok bool) {
	e, ok := g.store.Get(key)
	// What the origin has returned shortly after a write is kept as a hot copy: see flight/lag.go.
	if !ok || e.Kind == lru.Hot && g.cfg.OriginLag == 0 || !g.needsRevalidation(key, e.Version) {
		return flight.Answer{}, false
	}
	if g.answerFrom(&e, &a); a.From == flight.FromStale || !g.isCurrent(ctx, hash, key, e.Version) {
		return flight.Answer{}, false
	}
	return a, true
}

// isCurrent reports whether an entry may be served, or given to others, who would trust it. It
// revalidates the entry if necessary.
func (g *Group) isCurrent(ctx context.Context, hash uint64, key string, version uint64) bool {
	switch {
	case g.flights.IsRemoved(key, version):
		return false
	case !g.needsRevalidation(key, version):
		return true
	}
	g.node.gap.AwaitVerdict(ctx)
	from := g.node.gap.TrustedFrom()
	switch {
	case g.node.gap.Trusts(version): // the pause did no harm
		return true
	case !g.isConfirmed(ctx, hash, key, version):
		return false
	case !g.node.mayMissWrites():
		g.flights.NoteRevalidated(hash, version, from)
	}
	return true
}

// mayHandOver reports whether an entry that was read from the store a while ago may be given to
// others. The process may have been paused since, so it checks the clock first.
func (g *Group) mayHandOver(ctx context.Context, hash uint64, key string, version uint64) bool {
	g.node.gap.CheckPause(time.Now())
	return g.isCurrent(ctx, hash, key, version) || !g.node.mayMissWrites() && g.isNewest(ctx, hash, key, version)
}

// isNewest reports whether a group has no origin, and no member knows anything newer of a key than
// an entry of this node. If all members have missed writes since the entry's version, nobody can
// confirm it. But it must reach the key's owner all the same, or nobody will find it.
func (g *Group) isNewest(ctx context.Context, hash uint64, key string, version uint64) bool {
	if g.cfg.Load != nil {
		return false
	}
	a, ok := g.newestCopy(ctx, hash, key)
	return ok && a.Version == version
}

// isConfirmed reports whether another member knows that a key was not written since a version. The
// next owners of the key are asked first, because writers tell them first.
func (g *Group) isConfirmed(ctx context.Context, hash uint64, key string, version uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, g.peekTimeout())
	defer cancel()
	v := g.members.View()
	if len(v.Others) == 0 && !g.node.isJoining() {
		return len(v.RecentlyFailed()) == 0 // nobody else writes
	}
	for _, p := range append(v.Holders(hash, peers.MaxPreviousOwners+1), v.Leaving()...) {
		if p == nil {
			continue
		}
		resp, err := g.askHeld(ctx, key, p)
		switch {
		case err != nil || resp.Version == 0:
		case resp.Code == transport.OK && resp.Version == version:
			return true
		case resp.Code == transport.OK && resp.Version > version:
			return false // the caller then gets the newer value from there
		case resp.Code == transport.NotCached && resp.Version <= version:
			return true
		}
	}
	return false
}

// knowsWritesSince returns the version from which on a load brings nothing that is older than a
// write of the keys with hash, as far as this node knows; 0 if writes may be missing it now.
// Members that revalidate their entries ask for it.
func (g *Group) knowsWritesSince(hash uint64, key string) uint64 {
	n, toldSince := g.node, g.toldSince.Load()
	if n.mayMissWrites() || !n.gap.HasJoined() || toldSince == 0 {
		return 0
	}
	since := max(g.flights.CompleteSince(hash, key), n.gap.KnowsWritesSince())
	if since == 0 {
		return 0
	}
	since = max(since, toldSince) + uint64(g.cfg.OriginLag)
	// A version of a time to come must not be sent: it would set the other member's clock ahead.
	if g.cfg.OriginLag > 0 && since > n.clock.Now() {
		return 0
	}
	return since
}

// anyVersion is the version with which a member asks for what another one holds, even if that needs
// revalidation.
const anyVersion = 1

// newestCopy finds the newest of what this node and its peers hold of a key in a group without an
// origin. After a partition, it can be that all members need revalidation, and none can confirm
// anything. Then the newest value that any of them holds is served, because nobody knows a newer
// one. Members that failed lately are asked too: if only gossip fails, the owner may be among them.
//
// If a member remembers a newer write than this node, the write has missed this node, which forgets
// what it holds from before. Otherwise it would serve that when those who remember are gone.
func (g *Group) newestCopy(ctx context.Context, hash uint64, key string) (a flight.Answer, ok bool) {
	a = flight.Answer{Absent: true, Version: g.flights.MinVersion(hash, key)}
	if e, held := g.store.Get(key); held && !e.Absent && e.Version >= a.Version {
		a.Absent = false
		g.answerFrom(&e, &a)
	}
	known := a.Version
	ctx, cancel := context.WithTimeout(ctx, g.peekTimeout())
	defer cancel()
	r := peers.HeldRequest(g.name, key, g.cfg.MaxValueBytes)
	r.Version = anyVersion
	v := g.members.View()
	members := append(v.Holders(hash, peers.MaxPreviousOwners+1), v.Leaving()...)
	present := len(members)
	for _, p := range v.RecentlyFailed() {
		members = append(members, p.Peer)
	}
	var mu sync.Mutex // guards a
	task.Each(len(members), func(i int) {
		if members[i] == nil {
			return
		}
		ctx := ctx
		if i >= present {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, peers.NotifyTimeout)
			defer cancel()
		}
		resp, err := members[i].Ask(ctx, r)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil || resp.Version < a.Version || resp.Version == a.Version && !a.Absent:
		case resp.Code == transport.OK:
			a = answerOf(&resp)
		case resp.Code == transport.NotCached: // it was told of a removal
			a = flight.Answer{Absent: true, From: flight.FromPeer, Version: resp.Version}
		}
	})
	if a.Version > known {
		g.local.Remove(hash, key, a.Version)
	}
	return a, !a.Absent
}

// serveAnyVersion tells a peer what this node holds of a key, even if that needs revalidation, or
// the version of the removal that it was told of.
func (g *Group) serveAnyVersion(key string) transport.Response {
	var a flight.Answer
	e, ok := g.store.Get(key)
	if ok && !e.Absent && !g.flights.IsRemoved(key, e.Version) {
		if g.answerFrom(&e, &a); a.From != flight.FromStale {
			return response(a, nil, true)
		}
	}
	return transport.Response{Code: transport.NotCached, Text: "not cached", Version: g.flights.MinVersion(g.space.Hash(key), key)}
}

// The sweep. Entries are revalidated when they are asked for, once each. To look up that an entry
// was revalidated takes a lock at each hit, and an entry without a TTL would need that for ever. So
// some time after a gap, when the loads that began during it are over, the node revalidates all
// that it holds, and trusts everything again.

const (
	// sweepRetry is how long after a sweep another one is made for what could not be revalidated.
	sweepRetry = time.Minute

	// After sweepBurst entries, a sweep rests for sweepRest: nobody waits for it.
	sweepBurst = 64
	sweepRest  = 10 * time.Millisecond
)

// sweep is the state of the sweeps after one gap. Only watchForGaps uses it, but for running.
type sweep struct {
	from    uint64    // the version from which on the node trusts what it holds; 0: no sweep is due
	next    time.Time // when the next sweep is due
	begun   int       // how many sweeps were begun
	running atomic.Bool
}

// sweepWhenDue begins a sweep if it is time.
func (n *Node) sweepWhenDue(s *sweep, now time.Time) {
	from := n.gap.TrustedFrom()
	switch {
	case from == 0 || from == gap.Untrusted:
		s.from = 0
		return
	case from != s.from:
		s.from, s.begun, s.next = from, 0, now.Add(n.longestLoad())
		return
	case now.Before(s.next) || s.running.Load():
		return
	}
	s.running.Store(true)
	s.next = now.Add(sweepRetry)
	s.begun++
	first := s.begun == 1
	n.tasks.Go(func() {
		defer s.running.Store(false)
		n.revalidateAll(from, first)
	})
}

// longestLoad is how long a load may last.
func (n *Node) longestLoad() (longest time.Duration) {
	for _, g := range n.groups.all() {
		longest = max(longest, g.cfg.LoadTimeout)
	}
	return longest
}

// revalidateAll revalidates everything that is not trusted since a gap that ended at a version, and
// then trusts it.
func (n *Node) revalidateAll(from uint64, first bool) {
	for _, g := range n.groups.all() {
		if !g.revalidateAll(n.ctx, from, first) {
			return
		}
	}
	n.gap.Revalidated(from)
}

// revalidateAll reports whether it has dealt with all entries of the group that are not trusted.
// The first sweep leaves entries that nobody can confirm. Later ones drop them, as a Get would do.
// In a group without an origin, all sweeps keep the newest copy of each key, and only that.
func (g *Group) revalidateAll(ctx context.Context, from uint64, first bool) bool {
	all, asked := true, 0
	for key, e := range g.store.All() {
		if ctx.Err() != nil || g.node.gap.TrustedFrom() != from || g.node.isJoining() {
			return false
		}
		hash := g.space.Hash(key)
		if g.node.gap.Trusts(e.Version) || g.flights.WasRevalidated(hash, e.Version, from) {
			continue
		}
		if asked++; asked%sweepBurst == 0 {
			pause(ctx, sweepRest)
		}
		switch {
		// This is not noted: the table is for entries that are asked for.
		case e.Kind != lru.Hot && g.isConfirmed(ctx, hash, key, e.Version):
		case e.Kind != lru.Hot && g.isNewest(ctx, hash, key, e.Version):
			all = all && !first
		case e.Kind != lru.Hot && first && g.cfg.Load != nil:
			all = false
		default:
			g.flights.DropVersion(hash, key, e.Version)
		}
	}
	return all
}
