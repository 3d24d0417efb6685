package node

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Stats is a snapshot of a node's counters and state.
type Stats struct {
	// Problems lists what is wrong with this member now: critical problems first, and then by kind
	// and subject. It is empty on a healthy member. It has at most 20 problems of one kind, and the
	// last of these says how many are left out.
	Problems []Problem

	// Members is the number of reachable members that this node knows, including itself.
	Members int

	// Settled is true once all members have acknowledged this node, shortly after Join. Until then,
	// the node might not cache what it loads.
	Settled bool

	// NoQuorum is true while calls fail with ErrNoQuorum. MinMembers is the current size of the
	// quorum: see Node.SetMinMembers.
	NoQuorum   bool
	MinMembers int

	// RingHash is a fingerprint of the ring: members that agree on the ring have the same one. It
	// has at most 53 bits, so it fits in a float64.
	RingHash uint64

	// Encryption says how the connections to other members are encrypted, and which are not.
	Encryption EncryptionStats

	// Broadcasts is true if this node sends each write to all members, instead of revoking
	// near-cache copies under leases. BroadcastsFor names the members of older releases that make
	// this necessary. It is empty with a static member list, and during the 30 s for which
	// broadcasting continues after the last such member has gone.
	Broadcasts    bool
	BroadcastsFor []string

	// GossipRefused counts the gossip messages that this node has refused.
	GossipRefused GossipRefused

	// HandOver is the progress of the current or last handoff.
	HandOver HandOver

	// Incomplete is empty if, as far as this node can tell, all its entries have reached their
	// owners and replicas. Otherwise it gives the reason, as a phrase that follows the member's
	// name, such as "is joining". If it is empty on all members and they have the same RingHash,
	// the crash of one member loses no replicated entry. An entry that an owner or replica has
	// evicted is not sent to it again.
	Incomplete string

	// SlowWrites lists the members that have delayed writes on this node in the last five minutes,
	// sorted by name. The length of the list is bounded.
	SlowWrites []SlowWrites

	// CutLinks lists the members that this node reaches only through another one, sorted by name.
	CutLinks []CutLink

	// Certificates lists the certificates that TLS handshakes depend on: the node's own, its
	// intermediates, and the CA that they lead to, or else the trusted CA that expires last. It is
	// empty without TLS, and lacks what the callbacks of Config.TLS return.
	Certificates []CertificateStats

	// Groups are sorted by name.
	Groups []GroupStats

	// SQLCaches are added with AddStats, in the order of their creation.
	SQLCaches []SQLCacheStats

	// Databases are added with AddStats, in the order in which they were opened.
	Databases []DatabaseStats
}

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

	// Downloads is nil unless the group has Gateway.CountsDownloads, as groups of package objects
	// do. Each Download then counts as one Get, with the most distant source of any of its parts.
	// Served and the counts of loads and entries still refer to parts.
	Downloads *DownloadStats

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

	// SmallZones lists the zones that are too small for the group's replicas, sorted by name. A
	// zone is listed only after the ring has been stable for a minute.
	SmallZones []SmallZone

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
}

// SmallZone is a zone whose members are assigned far more replicas than those of another zone. They
// evict replicas while other members still have free memory, so a crash may lose values.
type SmallZone struct {
	Zone string

	// Load is the ratio of the entries assigned to this zone's members to those assigned in the
	// least loaded zone, per unit of weight. It is above 1.5.
	Load float64
}

// DownloadStats counts the Downloads of a group on one node.
type DownloadStats struct {
	Bytes    uint64 // bytes sent to clients
	Failures uint64 // downloads that failed, before or after their first byte
}

// GossipRefused counts the gossip messages that a node has refused since it started. It is zero on
// a node that does not gossip.
type GossipRefused struct {
	Strangers uint64 // packets and streams with another cluster label or secret, or malformed
	Invalid   uint64 // member announcements and other messages with invalid content
	NameTaken uint64 // announcements of a name that another live member has
	Excessive uint64 // oversized packets, and streams above the limit
}

// HandOver is the progress of a handoff, in which a node transfers entries to their new owners. A
// node hands off entries when the ring changes (rebalancing), and when it leaves. If no handoff is
// running, HandOver describes the last one. The zero value means that there has been none.
type HandOver struct {
	// Running means that a handoff is in progress. Leaving means that the node is leaving or has
	// left.
	Running, Leaving bool

	// Entries is how many entries the node held at the start, and Seen is how many of them it has
	// examined.
	Entries, Seen int64

	// Given is how many entries were handed off. Refused is how many were not accepted by every
	// member that should hold them. Those are offered again, unless the entry is stale and the
	// member is full or runs an older release. The remaining entries stay where they are.
	Given, Refused int64

	// Bytes is the total size of the keys and values that were handed off.
	Bytes int64

	// Took is the time elapsed so far or, once the handoff has finished, its duration.
	Took time.Duration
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

func histogramOf(h *meter.Histogram) Histogram {
	count, sum, upTo := h.Snapshot()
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

func (n *Node) gossipRefused() GossipRefused {
	if n.cluster == nil {
		return GossipRefused{}
	}
	s := n.cluster.Stats()
	return GossipRefused{Strangers: s.Strangers, Invalid: s.Refused, NameTaken: s.Conflicts, Excessive: s.Dropped}
}

// shownTimes returns the present times of a group, as its users have set them.
func shownTimes(g *Group) Times {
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

// Stats returns a snapshot of the group's counters on this node.
func (g *Group) Stats() GroupStats {
	c, held := &g.meter, g.store.Stats()
	gets := c // has the Gets and the loads
	if g.options.Hidden.Gets {
		gets = new(meter.Group)
	}
	s := GroupStats{
		Name:              g.name,
		Gets:              make(map[Source]uint64, len(sources)),
		Served:            c.Served(),
		UnavailableGets:   gets.UnavailableGets.Load(),
		OriginErrors:      gets.LoadErrors.Load(),
		OriginBroken:      g.loader.Origin.IsBroken(),
		DelegatedLoads:    g.delegate.Delegated(),
		Owned:             Holding(held.Owned),
		Hot:               Holding(held.Hot),
		Evictions:         held.Evictions,
		MaxBytes:          g.store.MaxBytes(),
		Times:             shownTimes(g),
		GetSeconds:        make(map[Source]Histogram, len(sources)),
		OriginLoadSeconds: histogramOf(&gets.LoadSeconds),
		WriteErrors:       c.WriteErrors.Load(),
		WriteSeconds:      histogramOf(&c.WriteSeconds),
	}
	if g.options.Local {
		s.Owned.Entries, s.Owned.Bytes, s.Evictions = g.options.Own.Usage()
	} else {
		s.Snapshot = g.snapshotStatus()
	}
	s.Misses = g.misses()
	for _, zone := range g.zones.Small() {
		s.SmallZones = append(s.SmallZones, SmallZone(zone))
	}
	s.OriginLoads, s.Writes = s.OriginLoadSeconds.Count, s.WriteSeconds.Count
	s.Revocations, s.LeaseWaits = g.near.Stats()
	s.PendingRemovals, s.AbandonedRemovals = g.retries.Stats()
	for _, r := range g.node.peers.View().Requests(g.name) {
		s.PeerRequests = append(s.PeerRequests, PeerRequests(r))
	}
	if d := g.downloads; d != nil {
		gets = &d.Gets
		s.Downloads = &DownloadStats{Bytes: d.Bytes.Load(), Failures: d.Failures.Load()}
	}
	s.FailedGets = failedGets(gets)
	s.PeerLoads = gets.Gets(keystate.FromPeerLoad)
	for i, name := range sources {
		s.Gets[name] += gets.Gets(keystate.Source(i))
		if keystate.Source(i) != keystate.FromPeerLoad {
			s.GetSeconds[name] = histogramOf(&gets.GetSeconds[i])
		}
	}
	return s
}

// KeyGets is a key with its number of Gets. See [Node.MostRequested].
type KeyGets struct {
	Group, Key string
	Gets       uint64
}

// KeySize is a key with the length of its value. See [Node.Largest].
type KeySize struct {
	Group, Key string
	Bytes      int
}

// MostRequested returns up to limit hot keys: those with the most recent Gets on this node, in
// descending order. It also returns the period that the counts cover, which is up to ten minutes.
// Requests from other members are counted by those members. Internal keys, such as the tags of
// package memo, are left out.
//
// The counts are estimates, because Gets are sampled once a group has more than a few hundred per
// second.
func (n *Node) MostRequested(limit int) (keys []KeyGets, counted time.Duration) {
	top, counted := n.topKeys.Top(limit)
	for _, k := range top {
		keys = append(keys, KeyGets{Group: k.Group, Key: k.Key.Key, Gets: k.Gets})
	}
	return keys, counted
}

// Largest returns up to limit keys with the largest values on this node, in descending order. It
// scans all entries, which takes a few milliseconds per hundred thousand. Like
// [Node.MostRequested], it leaves out internal keys.
//
// An object of package [github.com/p2pcache/p2pcache/node/objects] is listed once, with its full
// size, however few of its chunks the node holds. If the node lacks the object's Info, the size is
// the end offset of the last chunk that it holds.
func (n *Node) Largest(limit int) []KeySize {
	var keys []KeySize
	for _, g := range n.groups.all() {
		for _, k := range g.largest(limit) {
			keys = append(keys, KeySize{Group: g.name, Key: k.Key, Bytes: k.Bytes})
		}
	}
	slices.SortFunc(keys, func(a, b KeySize) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), strings.Compare(a.Group, b.Group), strings.Compare(a.Key, b.Key))
	})
	return keys[:min(len(keys), limit)]
}

func (g *Group) largest(limit int) []lru.KeySize {
	switch w := g.cfg.Gateway; {
	case g.options.Hidden.Keys:
		return nil
	case w == nil:
		prefix := g.options.Hidden.KeyPrefix
		isHidden := func(k lru.KeySize) bool { return prefix != "" && strings.HasPrefix(k.Key, prefix) }
		return slices.DeleteFunc(g.store.Largest(limit), isHidden)
	case w.PartOf == nil:
		return nil
	default:
		return meter.LargestWholes(g.store.Cache, w.PartOf, limit)
	}
}

// relaxSampling periodically raises the sampling rate of groups with few Gets, until the node
// closes.
func (n *Node) relaxSampling() {
	for task.Sleep(n.ctx, meter.RelaxEvery) {
		for _, g := range n.groups.allWithLocal() {
			g.meter.Relax()
			if g.downloads != nil {
				g.downloads.Gets.Relax()
			}
		}
	}
}
