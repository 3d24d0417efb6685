// Package loadlease lets a member load a key that another member owns, if one of its own loads
// needs that key. So the reload of a page, its list and its row runs on one member, and does not
// travel from owner to owner. It serves package memo.
//
//	loadlease.go  which member has the lease of a key
//	recall.go     how the owner gets a key from its lessee
//	writeback.go  how the lessee's values reach the owner's store
//
// # The rules
//
//   - A nested Get offers to load its key, if its member has the slots for that. The owner grants a
//     lease instead of loading, if no member has the key, none loads it, and it is not leased.
//   - For leaseTerm, the lessee reloads the key after each invalidation, without any request.
//   - A value that lasts for writeBackDelay is written back to the owner. From there it is served,
//     handed off and saved like any other, and the owner decides about stale values.
//   - An owner that must load a leased key recalls it: the lessee answers with its value, or loads
//     one. That ends the lease. The key is shared then, and the owner loads it for sharedFor.
//
// So all loads of a key run in the flights of one member, and it is loaded once for the cluster.
//
// A lease is not needed for safety, because each reader checks the stamps of a value. If two
// members disagree about one, the key is loaded twice. So a lessee that does not answer is
// skipped, and a lessee gives up all leases when its view of the cluster changes.
package loadlease

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/delegate"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Granted is the value in a reply that grants a lease.
const Granted = "\x00leased"

const (
	// leaseTerm is for how long a lessee begins loads. It bounds the records of both members, and
	// costs a request for each key that changes less often.
	leaseTerm = 5 * time.Minute

	// sharedFor is how long a key is not leased after a recall.
	sharedFor = 2 * time.Second

	// A member keeps one record as an owner, and one as a lessee, for each bytesPerRecord of the
	// group's size. A record takes about 40 bytes.
	bytesPerRecord = 1 << 10
	minRecords     = 256
)

// Lessee loads and keeps the values of a Group. Its methods may be called concurrently.
type Lessee interface {
	// MayLease reports whether a key can be loaded under a lease. It must not keep the key.
	MayLease(key string) bool

	// Recall returns a current value or an error for each key. If mayLoad is false, it answers only
	// for the values that it has.
	Recall(ctx context.Context, keys []string, mayLoad bool) []origin.Recalled

	// Encode returns Loaded.Value as the group stores it, or nil if the group must not store it.
	Encode(value any) []byte
}

// Group has the leases of one cache group, both as an owner and as a lessee. Set the exported
// fields before the first use. The methods may be called concurrently. A nil Group has no leases.
type Group struct {
	Loads     *load.Group
	Delegate  *delegate.Group
	Handoff   *handoff.Group
	Lessee    Lessee
	Context   context.Context // ends when the group is closed
	Tasks     *task.Group
	IsLeaving func() bool

	// Store stores an entry on this member, as if another member had handed it off.
	Store func(context.Context, *message.Handoff)

	// The maps are indexed by the hashes of keys. A collision costs a load at most.
	mu          sync.Mutex // guards following; taken before the locks of package keystate
	offered     int        // the loads that the running calls of Offer may need
	granted     map[uint64]grant
	held        map[uint64]lease
	viewChanged keystate.Instant
	unwritten
}

// grant is an owner's record of a key.
type grant struct {
	// lessee is the ID of a process, which may be this one. After a recall, it stays until the
	// owner has stored the value, and is 0 then.
	lessee   uint64
	isShared bool // the lease was recalled, and no new one is granted
	until    keystate.Instant
}

// lease is a lessee's record of a key. The lessee may begin a load at the time now if
//
//	max(recalled, Group.viewChanged, now-leaseTerm) < asked
type lease struct {
	asked    keystate.Instant // no later than the request that the owner has granted
	recalled keystate.Instant
}

func (g *Group) now() keystate.Instant { return g.Loads.KeyState.Now() }

// recordTime is how long both members remember a lease, with its last load and write-back.
func (g *Group) recordTime() keystate.Instant {
	return keystate.Instant(leaseTerm + g.Loads.KeyState.MaxTime() + writeBackDelay + writeBackTimeout)
}

func (g *Group) maxRecords() int { return max(int(g.Loads.MaxBytes()/bytesPerRecord), minRecords) }

// isFit reports whether this member may load keys for others. It may not if the group has replicas,
// which must get a value at once, or if its own requests to the origin may fail.
func (g *Group) isFit() bool {
	loads := g.Loads
	v := loads.Members.View()
	isMember := v.Lends() && !v.OffRing && !g.IsLeaving() && !loads.MemberState.MayMissWrites()
	return isMember && v.MostReplicas(loads.Replicas) == 1 && !loads.Origin.Fails() && !loads.Origin.Doubts()
}

// hasRoomLocked reports whether this member has the memory for more leases.
func (g *Group) hasRoomLocked() bool {
	return len(g.held) < g.maxRecords() && g.unwrittenBytes < g.maxUnwrittenBytes()
}

// offerKey is the context key of the *keystate.Run whose Get offers to load the keys of a Group.
type offerKey struct{ *Group }

// Offer returns a context whose fetches ask for leases, if it is a loader's, and if this member can
// load so many keys at once. Otherwise the owners share that work. Pass loads to EndOffer when the
// Get has ended.
func (g *Group) Offer(ctx context.Context, keys int) (_ context.Context, loads int) {
	run := keystate.RunOf(ctx)
	if g == nil || run == nil || !g.isFit() {
		return ctx, 0
	}
	perLoad := max(g.Loads.MaxKeys(), 1)
	loads = (keys + perLoad - 1) / perLoad
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.hasRoomLocked() || g.offered+loads > g.Loads.MaxLoads {
		return ctx, 0
	}
	g.offered += loads
	return context.WithValue(ctx, offerKey{g}, run), loads
}

// EndOffer undoes Offer.
func (g *Group) EndOffer(loads int) {
	if loads == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.offered -= loads
}

// IsOffered reports whether ctx is from Offer. The loads that its Get begins inherit no offer.
func (g *Group) IsOffered(ctx context.Context) bool {
	if g == nil {
		return false
	}
	run, ok := ctx.Value(offerKey{g}).(*keystate.Run)
	return ok && run == keystate.RunOf(ctx)
}

// Grant gives a process the lease of a key, and reports whether it could. It does not block, and
// does not keep the key.
func (g *Group) Grant(lessee, hash uint64, key string) bool {
	if g == nil || !g.Lessee.MayLease(key) || g.Loads.Members.View().MostReplicas(g.Loads.Replicas) > 1 {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.now()
	last, isKnown := g.granted[hash]
	switch {
	case !isKnown && len(g.granted) >= g.maxRecords():
		return false
	case now < last.until && last.isShared:
		return false
	case now < last.until && last.lessee != lessee && g.find(last.lessee) != nil:
		return false
	case g.find(lessee) == nil:
		return false
	}
	// A load that begins after these checks waits for mu in Recall, and then finds the grant. One
	// that has begun earlier is either still running, or has stored its value.
	if g.Loads.KeyState.Loads.Has(hash, key) || !g.Loads.IsNowhere(hash, key) {
		return false
	}
	if g.granted == nil {
		g.granted = make(map[uint64]grant)
	}
	g.granted[hash] = grant{lessee: lessee, until: now + g.recordTime()}
	return true
}

// find returns the member with a process ID, or nil if that is gone.
func (g *Group) find(id uint64) *peers.Peer {
	switch id {
	case 0: // as members of release 2 have
		return nil
	case g.Loads.MemberState.ID():
		return peers.Self
	}
	others := g.Loads.Members.View().Others
	if i := slices.IndexFunc(others, func(p *peers.Peer) bool { return p.ID == id }); i >= 0 {
		return others[i]
	}
	return nil
}

// TakeOwn takes the lease of a key that this member owns, and reports whether it could. Call it
// only if the Get has made an offer.
func (g *Group) TakeOwn(key string) bool {
	hash, asked := g.Loads.Space.Hash(key), g.now()
	if !g.Loads.Members.View().Owns(hash) || !g.Grant(g.Loads.MemberState.ID(), hash, key) {
		return false
	}
	g.Take(key, asked)
	return true
}

// Take records a lease that the owner has granted after the time asked.
func (g *Group) Take(key string, asked keystate.Instant) {
	g.changeLease(key, func(l *lease) { l.asked = max(l.asked, asked) })
}

func (g *Group) changeLease(key string, change func(*lease)) {
	hash := g.Loads.Space.Hash(key)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held == nil {
		g.held = make(map[uint64]lease)
	}
	l := g.held[hash]
	change(&l)
	g.held[hash] = l
}

// Holds reports whether this member may load a key without asking its owner.
func (g *Group) Holds(key string) bool {
	if g == nil || !g.isFit() {
		return false
	}
	hash, now := g.Loads.Space.Hash(key), g.now()
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.held[hash]
	return l.asked > max(l.recalled, g.viewChanged, now-keystate.Instant(leaseTerm))
}

// HasHeld reports whether a load that begins now is for the key's owner. The lease may have ended
// since the load was decided on, as it does with a recall.
func (g *Group) HasHeld(key string) bool {
	if g == nil {
		return false
	}
	hash := g.Loads.Space.Hash(key)
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.held[hash]
	return ok
}

// NoteViewChange ends this member's leases, because a new owner would not know of them, and writes
// their values back. It does not block.
func (g *Group) NoteViewChange() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.viewChanged = g.now()
	if len(g.values) > 0 {
		g.hurryLocked()
	}
}

// RemoveExpired frees the records that are no longer needed.
func (g *Group) RemoveExpired() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.now()
	oldest := now - g.recordTime()
	maps.DeleteFunc(g.granted, func(_ uint64, r grant) bool { return r.until < now })
	maps.DeleteFunc(g.held, func(_ uint64, l lease) bool { return max(l.asked, l.recalled) < oldest })
	if len(g.granted) == 0 { // a map never shrinks
		g.granted = nil
	}
	if len(g.held) == 0 {
		g.held = nil
	}
}
