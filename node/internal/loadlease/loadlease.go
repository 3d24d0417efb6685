// Package loadlease lets a member load a key that another member owns, if one of its own loads
// needs that key. So the reload of a page, its list and its row runs on one member, and does not
// travel from owner to owner. The same holds for a caller that brings its own function. The package
// serves package memo.
//
//	loadlease.go  which member has the lease of a key
//	recall.go     how the owner gets a key from its lessee
//	writeback.go  how the lessee's values reach the owner's store
//
// # The rules
//
//   - A Get that is nested or has a function offers to load its key, if its member has the slots
//     for that. The owner grants a lease instead of loading, if no member has the key, none loads
//     it, and it is not leased.
//   - For leaseTerm, the lessee reloads the key after each invalidation, without any request.
//   - A value that lasts for writeBackDelay is written back to the owner. From there it is served,
//     handed off and saved like any other, and the owner decides about stale values.
//   - An owner that must load a leased key recalls it: the lessee answers with its value, or loads
//     one. That ends the lease. The key is shared then, and the owner loads it for sharedFor.
//   - If no lessee answers, and a caller with a function has begun the owner's load, the lease goes
//     to that caller's member, the volunteer, and is recalled at once. If that caller has gone too,
//     the load fails with keystate.ErrNoLoader, and one of its other callers begins the next.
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
	// group's size. A record takes about 50 bytes.
	bytesPerRecord = 1 << 10
	minRecords     = 256
)

// Lessee loads and keeps the values of a Registry. Its methods may be called concurrently.
type Lessee interface {
	// MayLease reports whether a key can be loaded under a lease. It must not keep the key.
	MayLease(key string) bool

	// Recall returns a current value or an error for each key. If mayLoad is false, it answers only
	// for the values that it has, and for the keys whose callers wait with a function.
	Recall(ctx context.Context, keys []string, mayLoad bool) []origin.Recalled

	// Encode returns Loaded.Value as the group stores it, or nil if the group must not store it.
	Encode(value any) []byte
}

// Registry has the leases of one cache group, both as an owner and as a lessee. Set the exported
// fields before the first use. The methods may be called concurrently. A nil Registry has no
// leases.
type Registry struct {
	Loads     *load.Runner
	Delegate  *delegate.Dispatcher
	Handoff   *handoff.Rebalancer
	Lessee    Lessee
	Context   context.Context // ends when the group is closed
	Tasks     *task.Scope
	IsLeaving func() bool

	// Store stores an entry on this member, as if another member had handed it off.
	Store func(context.Context, *message.Handoff) message.Ack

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
	// lessee is the identity of a member, which may be this one. After a recall, it stays until the
	// owner has stored the value, and is 0 then.
	lessee   uint64
	isShared bool // the lease was recalled, and no new one is granted
	until    keystate.Instant
	used     keystate.Instant // when it was last granted or recalled
}

// lease is a lessee's record of a key. The lessee may begin a load at the time now if
//
//	max(recalled, Registry.viewChanged, now-leaseTerm) < asked
type lease struct {
	asked    keystate.Instant // no later than the request that the owner has granted
	recalled keystate.Instant
}

// end returns the time after which the lessee begins no load, except for a recall.
func (l lease) end() keystate.Instant {
	if l.recalled > l.asked {
		return l.recalled
	}
	return l.asked + keystate.Instant(leaseTerm)
}

func (reg *Registry) now() keystate.Instant { return reg.Loads.Store.KeyState.Now() }

// recordTime is how long both members remember a lease, with its last load and write-back.
func (reg *Registry) recordTime() keystate.Instant {
	return keystate.Instant(leaseTerm + reg.Loads.Store.KeyState.MaxTime() + writeBackDelay + writeBackTimeout)
}

func (reg *Registry) maxRecords() int {
	return max(int(reg.Loads.Store.Raw.MaxBytes()/bytesPerRecord), minRecords)
}

// isFit reports whether this member may load keys for others. It may not if the group has replicas,
// which must get a value at once, or if its own requests to the origin may fail.
func (reg *Registry) isFit() bool {
	loads := reg.Loads
	v := loads.Store.Members.View()
	isMember := !reg.IsLeaving() && loads.Store.Authority.Serves()
	return isMember && v.Replicas == 1 && !loads.Origin.Fails() && !loads.Origin.Doubts()
}

// hasRoomLocked reports whether this member has the memory for more leases.
func (reg *Registry) hasRoomLocked() bool {
	return len(reg.held) < reg.maxRecords() && reg.unwrittenBytes < reg.maxUnwrittenBytes()
}

// offerKey is the context key of the *keystate.Run whose Get offers to load the keys of a Registry.
type offerKey struct{ *Registry }

// Offer returns a context whose fetches ask for leases, if it is a loader's or a volunteer's, and
// if this member can load so many keys at once. Otherwise the owners share that work. Pass loads to
// EndOffer when the Get has ended.
func (reg *Registry) Offer(ctx context.Context, keys int) (_ context.Context, loads int) {
	if reg == nil {
		return ctx, 0
	}
	run := keystate.RunOf(ctx)
	hasReason := (run != nil && !reg.Loads.NeedsVolunteers) || keystate.VolunteerOf(ctx) != 0
	if !hasReason || !reg.isFit() {
		return ctx, 0
	}
	perLoad := max(reg.Loads.MaxKeys(), 1)
	loads = (keys + perLoad - 1) / perLoad
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if !reg.hasRoomLocked() || reg.offered+loads > reg.Loads.MaxLoads {
		return ctx, 0
	}
	reg.offered += loads
	return context.WithValue(ctx, offerKey{reg}, run), loads
}

// EndOffer undoes Offer.
func (reg *Registry) EndOffer(loads int) {
	if loads == 0 {
		return
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.offered -= loads
}

// IsOffered reports whether ctx is from Offer. The loads that its Get begins inherit no offer.
func (reg *Registry) IsOffered(ctx context.Context) bool {
	if reg == nil {
		return false
	}
	run, ok := ctx.Value(offerKey{reg}).(*keystate.Run)
	return ok && run == keystate.RunOf(ctx)
}

// AddOffer adds to a request what the caller with ctx can load.
func (reg *Registry) AddOffer(ctx context.Context, m *message.Get) {
	if reg != nil {
		m.WantsLease = reg.IsOffered(ctx)
		m.Volunteers = keystate.VolunteerOf(ctx) != 0
	}
}

// Grant gives a member the lease of a key, and reports whether it could. It does not block, and
// does not keep the key.
func (reg *Registry) Grant(lessee, hash uint64, key string) bool {
	if reg == nil || !reg.Lessee.MayLease(key) || reg.Loads.Store.Members.View().Replicas > 1 {
		return false
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	now := reg.now()
	last, isKnown := reg.granted[hash]
	switch {
	case !isKnown && len(reg.granted) >= reg.maxRecords():
		return false
	case now < last.until && last.isShared:
		return false
	case now < last.until && last.lessee != lessee && reg.find(last.lessee) != nil:
		return false
	case reg.find(lessee) == nil:
		return false
	}
	// A load that begins after these checks waits for mu in Recall, and then finds the grant. One
	// that has begun earlier is either still running, or has stored its value.
	if reg.Loads.Store.KeyState.Loads.Has(hash, key) || !reg.Loads.IsNowhere(hash, key) {
		return false
	}
	reg.grantLocked(lessee, hash, now)
	return true
}

func (reg *Registry) grantLocked(lessee, hash uint64, now keystate.Instant) {
	if reg.granted == nil {
		reg.granted = make(map[uint64]grant)
	}
	reg.granted[hash] = grant{lessee: lessee, until: now + reg.recordTime(), used: now}
}

// find returns the member with an identity, or nil if that is gone.
func (reg *Registry) find(id uint64) *peers.Peer {
	if id == reg.Loads.Store.Authority.ID() {
		return peers.Self
	}
	others := reg.Loads.Store.Members.View().Others
	if i := slices.IndexFunc(others, func(p *peers.Peer) bool { return p.ID == id }); i >= 0 {
		return others[i]
	}
	return nil
}

// TakeOwn takes the lease of a key that this member owns, and reports whether it could. Call it
// only if the Get has made an offer.
func (reg *Registry) TakeOwn(key string) bool {
	hash, asked := reg.Loads.Store.Space.Hash(key), reg.now()
	if !reg.Loads.Store.Members.View().Owns(hash) || !reg.Grant(reg.Loads.Store.Authority.ID(), hash, key) {
		return false
	}
	reg.Take(key, asked)
	return true
}

// Take records a lease that the owner has granted after the time asked.
func (reg *Registry) Take(key string, asked keystate.Instant) {
	reg.changeLease(key, func(l *lease) { l.asked = max(l.asked, asked) })
}

func (reg *Registry) changeLease(key string, change func(*lease)) {
	hash := reg.Loads.Store.Space.Hash(key)
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if reg.held == nil {
		reg.held = make(map[uint64]lease)
	}
	l := reg.held[hash]
	change(&l)
	reg.held[hash] = l
}

// Holds reports whether this member may load a key without asking its owner.
func (reg *Registry) Holds(key string) bool {
	if reg == nil || !reg.isFit() {
		return false
	}
	hash, now := reg.Loads.Store.Space.Hash(key), reg.now()
	reg.mu.Lock()
	defer reg.mu.Unlock()
	l := reg.held[hash]
	return l.asked > max(l.recalled, reg.viewChanged, now-keystate.Instant(leaseTerm))
}

// HasHeld reports whether a load that begins now is for the key's owner. The lease may have ended
// since the load was decided on, as it does with a recall.
func (reg *Registry) HasHeld(key string) bool {
	if reg == nil {
		return false
	}
	hash := reg.Loads.Store.Space.Hash(key)
	reg.mu.Lock()
	defer reg.mu.Unlock()
	_, ok := reg.held[hash]
	return ok
}

// NoteViewChange ends this member's leases, because a new owner would not know of them, and writes
// their values back. It does not block.
func (reg *Registry) NoteViewChange() {
	if reg == nil {
		return
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.viewChanged = reg.now()
	if len(reg.values) > 0 {
		reg.hurryLocked()
	}
}

// RemoveExpired frees the records that are no longer needed.
func (reg *Registry) RemoveExpired() {
	if reg == nil {
		return
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	now := reg.now()
	oldest := now - reg.recordTime() + keystate.Instant(leaseTerm)
	maps.DeleteFunc(reg.granted, func(_ uint64, r grant) bool { return r.until < now })
	maps.DeleteFunc(reg.held, func(_ uint64, l lease) bool { return l.end() < oldest })
	if len(reg.granted) == 0 { // a map never shrinks
		reg.granted = nil
	}
	if len(reg.held) == 0 {
		reg.held = nil
	}
}
