package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// GroupStats is a snapshot of a group's counters on one node. They start at zero when the group is
// created.
type GroupStats struct {
	Name string

	// Gets counts the Gets on this node that returned a value or ErrNotFound, by source. Requests
	// from other members are counted by those members. A stale value counts as SourceStale, even if
	// it came from another member.
	//
	// An internal group, such as that of package memo's tags, reports no Gets, failed Gets or
	// loads, because they would distort the hit ratio.
	Gets map[Source]uint64

	// FailedGets counts the Gets that returned an error other than ErrNotFound, by cause. They are
	// not in Gets. A cause that has not occurred may be missing.
	FailedGets map[FailureCause]uint64

	// UnavailableGets is the number of Gets in a group without an origin that failed because the
	// cluster could not tell whether the key exists. They are also in FailedGets.
	UnavailableGets uint64

	// PeerLoads is how many of the Gets from SourcePeer needed a load on the other member. The rest
	// were hits on that member.
	PeerLoads uint64

	// Misses counts the Gets that needed a load, by cause, including those that then failed. It is
	// nil unless the group is a cache of package memo.
	Misses map[MissCause]uint64

	// Served is the number of Gets that this node answered for other members.
	Served uint64

	// OriginLoads is the number of calls of Load and LoadMany, and OriginErrors is how many of them
	// failed. ErrNotFound is not a failure. A failure counts even if a stale value was served in
	// its place.
	OriginLoads, OriginErrors uint64

	// OriginBroken is true if the origin fails on this node but works on other members, which then
	// run its loads: see Loader. DelegatedLoads is how many loads they have run for this node.
	// Those count as their OriginLoads.
	OriginBroken   bool
	DelegatedLoads uint64

	// Writes is the number of Sets, Updates and invalidations that were called on this node, one
	// for each key or prefix. WriteErrors is how many of them had an unknown outcome.
	Writes, WriteErrors uint64

	// PendingRemovals is the number of failed invalidations that are being retried in the
	// background: see Group.Remove. AbandonedRemovals is how many were given up, because they timed
	// out or the group was closed. Their stale values may be served until they expire.
	PendingRemovals   int
	AbandonedRemovals uint64

	// Revocations is the number of near-cache copies that this node has revoked as their keys'
	// owner. LeaseWaits is how often it had to wait for the lease of an unresponsive member to
	// expire.
	Revocations, LeaseWaits uint64

	// PeerRequests counts the requests to current members, by member and outcome.
	PeerRequests []PeerRequests

	// Owned is the size of the entries that this node holds as owner or replica, and Hot is the
	// size of its near cache. Evictions is the number of entries evicted for lack of memory.
	Owned, Hot Holding
	Evictions  uint64

	// MaxBytes is the group's memory budget on this node, in bytes.
	MaxBytes int64

	// Times are the group's current TTLs and timeouts on this node.
	Times Times

	// Snapshot is the status of the group's restore from disk.
	Snapshot SnapshotStatus

	// GetSeconds has the latency of Gets by source, without failed ones. Hits from SourceLocal and
	// SourceHot are sampled.
	GetSeconds map[Source]Histogram

	// OriginLoadSeconds has the latency of the Loader's calls.
	OriginLoadSeconds Histogram

	// WriteSeconds has the latency of the Writes.
	WriteSeconds Histogram

	withGroupStatsHooks //nolint:unused // read through hook.Of
}

// Stats returns a snapshot of the group's counters on this node.
func (g *Group) Stats() GroupStats { return g.stats(nil) }

// stats is Stats. Unless empty is nil, all empty histograms have it as their buckets.
func (g *Group) stats(empty []Bucket) GroupStats {
	c, held := &g.meter, g.store.Raw.Stats()
	gets := c // has the Gets and the loads
	if g.options.Hidden.Gets {
		gets = new(meter.Counters)
	}
	s := GroupStats{
		Name:              g.name,
		Gets:              make(map[Source]uint64, len(sources)),
		Served:            c.Served(),
		UnavailableGets:   gets.UnavailableGets.Load(),
		OriginErrors:      gets.LoadErrors.Load(),
		OriginBroken:      g.loads.Origin.IsBroken(),
		DelegatedLoads:    g.delegate.Delegated(),
		Owned:             Holding(held.Owned),
		Hot:               Holding(held.Hot),
		Evictions:         held.Evictions,
		MaxBytes:          g.store.Raw.MaxBytes(),
		Times:             g.shownTimes(),
		GetSeconds:        make(map[Source]Histogram, len(sources)),
		OriginLoadSeconds: histogramOf(&gets.LoadSeconds, empty),
		WriteErrors:       c.WriteErrors.Load(),
		WriteSeconds:      histogramOf(&c.WriteSeconds, empty),
	}
	if g.options.Local {
		s.Owned.Entries, s.Owned.Bytes, s.Evictions = g.options.Own.Usage()
	} else {
		s.Snapshot = g.snapshotStatus()
	}
	s.Misses = g.misses()
	hook.Edit(&s).SmallZones = g.smallZones()
	s.OriginLoads, s.Writes = s.OriginLoadSeconds.Count, s.WriteSeconds.Count
	s.Revocations, s.LeaseWaits = g.near.Stats()
	s.PendingRemovals, s.AbandonedRemovals = g.retries.Stats()
	for _, r := range g.node.peers.View().Requests(g.name) {
		s.PeerRequests = append(s.PeerRequests, PeerRequests(r))
	}
	if d := g.downloads; d != nil {
		gets = &d.Gets
		hook.Edit(&s).Downloads = &hook.DownloadStats{Bytes: d.Bytes.Load(), Failures: d.Failures.Load()}
	}
	s.FailedGets = failedGets(gets)
	s.PeerLoads = gets.Gets(keystate.FromPeerLoad)
	for i, name := range sources {
		s.Gets[name] += gets.Gets(keystate.Source(i))
		if keystate.Source(i) != keystate.FromPeerLoad {
			s.GetSeconds[name] = histogramOf(gets.GetSeconds(keystate.Source(i)), empty)
		}
	}
	return s
}

// shownTimes returns the present times of a group, as its users have set them.
func (g *Group) shownTimes() Times {
	t := Times(*g.expiry.Times())
	if g.cfg.Gateway != nil {
		t.TTL = g.cfg.Gateway.TTL()
	}
	return t
}

// initMeters prepares the group's counters. If downloads are counted, the Gets of their parts go to
// counters that nobody reads. So a hit need not look at the kind of its group.
func (g *Group) initMeters() {
	top := &g.node.topKeys
	if g.options.Hidden.Keys {
		top = nil
	}
	if w := g.cfg.Gateway; w != nil && w.CountsDownloads {
		g.downloads = meter.NewDownloads(g.name, top)
		top = nil
	}
	g.meter.Init(g.name, top, g.store.SampleHit)
}

func (g *Group) smallZones() (zones []hook.SmallZone) {
	for _, zone := range g.zones.Small() {
		zones = append(zones, hook.SmallZone(zone))
	}
	return zones
}

// Holding is the number and the total size of a set of entries.
type Holding struct {
	Entries int
	Bytes   int64 // including keys and overhead
}

// Histogram counts durations in cumulative buckets.
type Histogram struct {
	Count   uint64
	Sum     time.Duration
	Buckets []Bucket // ascending; durations above the last bound are only in Count
}

// Bucket has the number of durations up to and including a bound.
type Bucket struct {
	UpTo  time.Duration
	Count uint64
}

func histogramOf(h *meter.Histogram, empty []Bucket) Histogram {
	count, sum, upTo := h.Snapshot()
	if count == 0 && empty != nil {
		return Histogram{Buckets: empty}
	}
	buckets := make([]Bucket, len(upTo))
	for i, n := range upTo {
		buckets[i] = Bucket{UpTo: meter.Bounds[i], Count: n}
	}
	return Histogram{Count: count, Sum: sum, Buckets: buckets}
}

// PeerRequests is the number of requests to one member with the same outcome.
type PeerRequests struct {
	Peer  string // the member's name
	Code  string // such as "ok" or "not-found"; "no-reply" if there was no reply
	Count uint64
}

// MissCause is the reason why a Get needed a load, as far as it is known. It is recorded only for
// caches of package [github.com/p2pcache/p2pcache/node/memo].
type MissCause string

// The causes of a miss. Whether a value was evicted or has expired may be an estimate.
const (
	MissFirstUse     MissCause = "first-use"    // no earlier load of the key is known
	MissExpiry       MissCause = "expiry"       // the value, or a part of it, expired
	MissEviction     MissCause = "eviction"     // the value was evicted, or lost with its owner
	MissInvalidation MissCause = "invalidation" // one of the value's tags was invalidated
	MissLostTag      MissCause = "lost-tag"     // one of its tags was evicted, or lost with its owner
	MissChangedType  MissCause = "changed-type" // the cached value has another type, as in a deploy
	MissUncached     MissCause = "uncached"     // the result is not cached, such as a missing key
	MissError        MissCause = "error"        // the load failed
	MissBypass       MissCause = "bypass"       // the Get bypassed the cache
)

var missCauses = map[meter.Cause]MissCause{
	meter.FirstUse:     MissFirstUse,
	meter.Expiry:       MissExpiry,
	meter.Eviction:     MissEviction,
	meter.Invalidation: MissInvalidation,
	meter.LostTag:      MissLostTag,
	meter.ChangedType:  MissChangedType,
	meter.Uncached:     MissUncached,
	meter.Failure:      MissError,
	meter.Bypass:       MissBypass,
}

// misses returns GroupStats.Misses.
func (g *Group) misses() map[MissCause]uint64 {
	if !g.options.CountsOwnGets || g.options.Hidden.Causes {
		return nil
	}
	misses := make(map[MissCause]uint64, len(missCauses))
	for cause, name := range missCauses {
		misses[name] = g.meter.Causes[cause].Load()
	}
	return misses
}

// FailureCause is the reason why a Get has failed. See [GroupStats.FailedGets].
type FailureCause string

// The causes of a failed Get.
const (
	FailureOrigin      FailureCause = "origin"      // the Loader failed or timed out
	FailureOverloaded  FailureCause = "overloaded"  // see ErrOverloaded
	FailureUnavailable FailureCause = "unavailable" // a member is unreachable, or there is no quorum
	FailureBehind      FailureCause = "behind"      // a change feed lags: see memo.ErrBehind
	FailureTooLarge    FailureCause = "too-large"   // see ErrTooLarge
	FailureCanceled    FailureCause = "canceled"    // the caller's context ended
	FailureOther       FailureCause = "other"
)

var failureCauses = [meter.NumFailureCauses]FailureCause{
	meter.FailedOrigin:      FailureOrigin,
	meter.FailedOverloaded:  FailureOverloaded,
	meter.FailedUnavailable: FailureUnavailable,
	meter.FailedBehind:      FailureBehind,
	meter.FailedTooLarge:    FailureTooLarge,
	meter.FailedCanceled:    FailureCanceled,
	meter.FailedOther:       FailureOther,
}

// failedGets returns GroupStats.FailedGets. It is nil if no Get has failed.
func failedGets(m *meter.Counters) (counts map[FailureCause]uint64) {
	for cause, name := range failureCauses {
		count := m.Failures(meter.FailureCause(cause))
		if count == 0 {
			continue
		}
		if counts == nil {
			counts = make(map[FailureCause]uint64)
		}
		counts[name] = count
	}
	return counts
}

// causeOfFailure classifies the error of a Get. An OriginError may wrap a more specific cause, so
// the order matters. A deadline is the caller's only if the error is not that of a load.
func causeOfFailure(err error) meter.FailureCause {
	_, ofOrigin := errors.AsType[*OriginError](err)
	switch {
	case errors.Is(err, inner.ErrBehind):
		return meter.FailedBehind
	case errors.Is(err, ErrOverloaded):
		return meter.FailedOverloaded
	case errors.Is(err, ErrTooLarge):
		return meter.FailedTooLarge
	case errors.Is(err, context.Canceled):
		return meter.FailedCanceled
	case isUnknown(err), errors.Is(err, ErrNoQuorum):
		return meter.FailedUnavailable
	case ofOrigin:
		return meter.FailedOrigin
	case errors.Is(err, context.DeadlineExceeded):
		return meter.FailedCanceled
	}
	return meter.FailedOther
}

// SnapshotState is the stage that the restore of a group's snapshot has reached. It is empty if the
// group had no snapshot.
type SnapshotState string

// A snapshot first waits, and is then either restored or dropped.
const (
	// SnapshotWaiting means that the entries stay on disk until the other members have reported
	// which keys were written since the snapshot was saved.
	SnapshotWaiting SnapshotState = "waiting"

	// SnapshotRestoring means that the entries are being read, or handed off to their current
	// owners and replicas.
	SnapshotRestoring SnapshotState = "restoring"

	// SnapshotRestored means that the entries which were still current are back in the cluster.
	SnapshotRestored SnapshotState = "restored"

	// SnapshotDropped means that the entries were discarded.
	SnapshotDropped SnapshotState = "dropped"
)

// SnapshotStatus is the progress of restoring a group's snapshot on one node. The zero value means
// that the group had no snapshot.
type SnapshotStatus struct {
	State SnapshotState

	// Since is when the snapshot entered this state.
	Since time.Time

	// Entries is the number of entries in the snapshot, or zero if it could not be read. Restored
	// is how many of them have been restored so far.
	Entries, Restored int64

	// WaitingFor has the sorted names of the members that the restore is waiting for.
	WaitingFor []string

	// Reason explains why the snapshot was dropped, why some entries were skipped, or why the
	// restore needs intervention. It is human-readable text that may change between releases.
	Reason string
}

func (g *Group) snapshotStatus() SnapshotStatus {
	s := g.snapshot.Status()
	return SnapshotStatus{
		State: SnapshotState(s.State), Since: s.Since, Entries: s.Entries, Restored: s.Restored, WaitingFor: s.WaitingFor, Reason: s.Reason,
	}
}
