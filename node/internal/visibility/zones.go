package visibility

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// The first replica of a key is in another zone than its owner. So the members of a small zone get
// more replicas than others, and these could evict the entries that they own.
//
// Such a member keeps as much of its memory for its own keys as the members of the least loaded
// zone use for theirs. So it evicts an owned entry only when those are full too. A new member
// raises no least load, so it costs no values. The rest of the memory is kept for the newest
// replicas: without them, a crash would lose what was just written.

const (
	// A zone with up to evenLoad times the least load evicts as if zones were even. The members'
	// shares of the ring differ by about as much.
	evenLoad = 1.05

	// A zone with more than smallLoad times the least load is reported. Zones of 2+2+1 or 3+2
	// members are not, and zones of 2+1 are.
	smallLoad = 1.5

	// minReplicaShare is the least share of the memory that is kept for replicas.
	minReplicaShare = 1.0 / 32

	// reportAfter is how long the ring must stay the same before a zone is reported. Even zones are
	// uneven for a while when their members start or restart in turn.
	reportAfter = time.Minute
)

// SmallZone is node.SmallZone.
type SmallZone struct {
	Zone string
	Load float64
}

// Zones adapts a Store to uneven zones, and reports those that are too small. Set the exported
// fields before the first use. The methods may be called concurrently.
type Zones struct {
	Store   *Store
	Context context.Context // ends when the group is closed
	Tasks   *task.Group
	Log     *zerolog.Logger

	mu       sync.Mutex  // guards following; taken before the locks of the Store
	ring     uint64      // the fingerprint of the last ring
	changed  time.Time   // when that ring came
	small    []SmallZone // on that ring
	reported []SmallZone // on the last ring that has stayed for reportAfter
	waiting  bool        // report is running

	preferOwnedUntil time.Time // zero unless endPreference is running
}

// NoteView must be called with the group's first view, and after each change of its ring.
func (z *Zones) NoteView(v *peers.View) {
	z.mu.Lock()
	defer z.mu.Unlock()
	if v.Ring.Fingerprint() == z.ring {
		return
	}
	z.ring, z.changed = v.Ring.Fingerprint(), time.Now()
	loads := v.Ring.ZoneLoads(z.Store.Replicas)
	z.limitReplicasLocked(v, loads)
	z.small = smallZones(loads)
	if !z.waiting && len(z.small)+len(z.reported) > 0 {
		z.waiting = z.Tasks.Go(z.report)
	}
}

// PreferOwned makes the Store evict the entries of other owners before any of its own keys, for
// some time from now.
func (z *Zones) PreferOwned(d time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	isPreferring := !z.preferOwnedUntil.IsZero()
	z.preferOwnedUntil = time.Now().Add(d)
	if !isPreferring && z.Tasks.Go(func() { z.endPreference(d) }) {
		z.renewLimitLocked()
	}
}

// endPreference undoes PreferOwned once its time is over, and after wait at the earliest.
func (z *Zones) endPreference(wait time.Duration) {
	for wait > 0 && task.Sleep(z.Context, wait) {
		z.mu.Lock()
		wait = time.Until(z.preferOwnedUntil)
		if wait <= 0 {
			z.preferOwnedUntil = time.Time{}
			z.renewLimitLocked()
		}
		z.mu.Unlock()
	}
}

func (z *Zones) renewLimitLocked() {
	v := z.Store.Members.View()
	z.limitReplicasLocked(v, v.Ring.ZoneLoads(z.Store.Replicas))
}

// limitReplicasLocked limits the Store's replicas during PreferOwned, or if this member's zone gets
// more of them than another.
func (z *Zones) limitReplicasLocked(v *peers.View, loads []hashring.ZoneLoad) {
	isReplica := func(key string) bool { return !v.Owns(z.Store.Space.Hash(key)) }
	own := slices.IndexFunc(loads, func(l hashring.ZoneLoad) bool { return l.Zone == v.Me.Zone })
	switch {
	case !v.IsOnRing(peers.Self):
		z.Store.LimitReplicas(0, nil)
	case !z.preferOwnedUntil.IsZero():
		z.Store.LimitReplicas(0, isReplica)
	case own < 0 || loads[own].Load <= evenLoad*leastLoad(loads):
		z.Store.LimitReplicas(0, nil)
	default:
		z.Store.LimitReplicas(max(1-1/leastLoad(loads), minReplicaShare), isReplica)
	}
}

// leastLoad returns the load of the least loaded zone. There must be one.
func leastLoad(loads []hashring.ZoneLoad) float64 {
	return slices.MinFunc(loads, func(a, b hashring.ZoneLoad) int { return cmp.Compare(a.Load, b.Load) }).Load
}

func smallZones(loads []hashring.ZoneLoad) (small []SmallZone) {
	if len(loads) == 0 {
		return nil
	}
	least := leastLoad(loads)
	for _, l := range loads {
		if load := math.Round(10*l.Load/least) / 10; load > smallLoad {
			small = append(small, SmallZone{Zone: l.Zone, Load: load})
		}
	}
	return small
}

// report waits until the ring has stayed the same for reportAfter. Then it logs each small zone
// that was not small the last time.
func (z *Zones) report() {
	for wait := reportAfter; task.Sleep(z.Context, wait); {
		var news []SmallZone
		news, wait = z.settle()
		if wait > 0 {
			continue
		}
		for _, s := range news {
			z.Log.Warn().Str("group", z.Store.Name).Str("zone", s.Zone).Float64("load", s.Load).
				Msg("zone is too small for its share of replicas, so they are evicted early; add members to the zone, or balance the zones")
		}
		return
	}
}

// settle makes the small zones the reported ones, and returns those that are new among them. If the
// ring is too young for that, it returns how long to wait.
func (z *Zones) settle() (news []SmallZone, wait time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	wait = reportAfter - time.Since(z.changed)
	if wait > 0 {
		return nil, wait
	}
	news = slices.DeleteFunc(slices.Clone(z.small), z.isReportedLocked)
	z.reported, z.waiting = z.small, false
	return news, 0
}

func (z *Zones) isReportedLocked(s SmallZone) bool {
	return slices.ContainsFunc(z.reported, func(r SmallZone) bool { return r.Zone == s.Zone })
}

// Small returns the zones that were reported and are still too small, sorted by name.
func (z *Zones) Small() []SmallZone {
	z.mu.Lock()
	defer z.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(z.small), func(s SmallZone) bool { return !z.isReportedLocked(s) })
}
