package visibility

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// The first replica of a key is in a different zone from its owner. So the members of a small zone
// get more replicas than other members, and the replicas could evict their owned entries.
//
// A member of a small zone therefore reserves as much memory for its own keys as the members of the
// least loaded zone use for theirs, and evicts an owned entry only when those members are full too.
// Adding a member never raises the lowest zone load, so it evicts no owned entries. The remaining
// memory holds the newest replicas, without which a crash would lose recent writes.

const (
	// A zone with up to evenLoad times the lowest zone load is treated as balanced, because the
	// members' shares of the ring vary by about as much.
	evenLoad = 1.05

	// A zone with more than smallLoad times the lowest zone load is reported as too small. That
	// happens with zones of 2+1 members, but not with 2+2+1 or 3+2.
	smallLoad = 1.5

	// minReplicaShare is the minimum fraction of the store's memory that is kept for replicas.
	minReplicaShare = 1.0 / 32

	// reportAfter is how long the ring must stay the same before a zone is reported. Balanced zones
	// are briefly unbalanced during startup or a rolling restart.
	reportAfter = time.Minute
)

// SmallZone is hook.SmallZone.
type SmallZone struct {
	Zone string
	Load float64
}

// Zones adapts a Store to uneven zones, and reports those that are too small. Set the exported
// fields before the first use. The methods may be called concurrently.
type Zones struct {
	Store   *Store
	Context context.Context // ends when the group is closed
	Tasks   *task.Scope

	mu       sync.Mutex  // guards following; taken before the locks of the Store
	ring     uint64      // the fingerprint of the last ring
	changed  time.Time   // when the ring last changed
	small    []SmallZone // the small zones of the last ring
	reported []SmallZone // the small zones of the last ring that was stable for reportAfter
	waiting  bool        // the goroutine of Zones.report is running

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
	loads := v.Ring.ZoneLoads(v.Replicas)
	z.limitReplicasLocked(v, loads)
	z.small = smallZones(loads)
	if !z.waiting && len(z.small)+len(z.reported) > 0 {
		z.waiting = z.Tasks.Go(z.report)
	}
}

// PreferOwned makes the Store evict other owners' entries before its own, for the duration d.
func (z *Zones) PreferOwned(d time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	isPreferring := !z.preferOwnedUntil.IsZero()
	z.preferOwnedUntil = time.Now().Add(d)
	if !isPreferring && z.Tasks.Go(func() { z.endPreference(d) }) {
		z.renewLimitLocked()
	}
}

// endPreference undoes PreferOwned at z.preferOwnedUntil. The wait parameter is the first sleep.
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
	z.limitReplicasLocked(v, v.Ring.ZoneLoads(v.Replicas))
}

// limitReplicasLocked limits the memory for replicas during PreferOwned, or if this member's zone
// gets more replicas than another zone. Otherwise it removes the limit.
func (z *Zones) limitReplicasLocked(v *peers.View, loads []hashring.ZoneLoad) {
	isReplica := func(key string) bool { return !v.Owns(z.Store.Space.Hash(key)) }
	own := slices.IndexFunc(loads, func(l hashring.ZoneLoad) bool { return l.Zone == v.Me.Zone })
	switch {
	case !v.IsOnRing(peers.Self):
		z.Store.Raw.LimitReplicas(0, nil)
	case !z.preferOwnedUntil.IsZero():
		z.Store.Raw.LimitReplicas(0, isReplica)
	case own < 0 || loads[own].Load <= evenLoad*leastLoad(loads):
		z.Store.Raw.LimitReplicas(0, nil)
	default:
		z.Store.Raw.LimitReplicas(max(1-1/leastLoad(loads), minReplicaShare), isReplica)
	}
}

// leastLoad returns the load of the least loaded zone. The slice must not be empty.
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

// report adds the small zones to Small once the ring has stayed the same for reportAfter.
func (z *Zones) report() {
	wait := reportAfter
	for wait > 0 && task.Sleep(z.Context, wait) {
		wait = z.settle()
	}
}

// settle marks the current small zones as reported. If the ring changed less than reportAfter ago,
// it only returns how much longer to wait.
func (z *Zones) settle() (wait time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	wait = reportAfter - time.Since(z.changed)
	if wait <= 0 {
		z.reported, z.waiting = z.small, false
	}
	return wait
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
