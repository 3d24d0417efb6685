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
	// Members is the number of members that this node knows, including itself, and without those
	// that others cannot reach.
	Members int

	// Settled is true once all members have acknowledged this node, which takes a moment after
	// Join. Before that, the node may not store what it loads.
	Settled bool

	// RingHash is equal on nodes whose rings are equal. It has at most 53 bits, so that a float64
	// can hold it.
	RingHash uint64

	// Broadcasts is true if this node tells all members of each write, and lends no copies.
	// BroadcastsFor names the members of earlier releases that are the reason. It is empty if the
	// members are set by hand, and for 30 s after the last such member has gone.
	Broadcasts    bool
	BroadcastsFor []string

	// GossipRefused counts the gossip that this node refused.
	GossipRefused GossipRefused

	// HandOver tells of entries that are on their way to the members that own them now.
	HandOver HandOver

	// Incomplete is empty if all entries of this node are at all their holders, as far as it can
	// tell. Otherwise it says why not, in words that follow the member's name, such as "is joining".
	// If it is empty on all members and their RingHash is equal, the crash of one member loses no
	// entry that has replicas. An entry that a holder has evicted is not sent to it again.
	Incomplete string

	// SlowWrites has the members for which writes on this node have waited long in the last
	// minutes, sorted by name. Their number is bounded.
	SlowWrites []SlowWrites

	// Groups are sorted by name.
	Groups []GroupStats
}

// GroupStats is a snapshot of a group's counters on one node. They start at zero when the group is
// made.
type GroupStats struct {
	Name string

	// Gets has the number of Gets on this node by source, including those that failed. Gets that
	// peers sent are not included: the peers count them. A stale value counts as SourceStale, also
	// if it came from a peer.
	Gets map[Source]uint64

	// PeerLoads is how many of the Gets from SourcePeer needed a load by the peer, or failed. For
	// the others, the peer held the key.
	PeerLoads uint64

	// Misses has the number of Gets that needed a load, by cause. It is nil unless the group is a
	// cache of package memo.
	Misses map[MissCause]uint64

	// Downloads is nil unless the group has Gateway.CountsDownloads, as a group of objects does.
	// Then each Download is one of the Gets, with the farthest source of its parts. Served, the
	// loads and the entries are still those of parts.
	Downloads *DownloadStats

	// Served is the number of Gets that this node answered to peers.
	Served uint64

	// OriginLoads is the number of calls of Load and LoadMany, and OriginErrors how many of them
	// failed. A key that the origin does not have is no failure. A failure counts even if a stale
	// value has stood in.
	OriginLoads, OriginErrors uint64

	// Writes is the number of Sets, Updates and removals that were called on this node, one for
	// each key or prefix. WriteErrors is how many of them have an unknown outcome.
	Writes, WriteErrors uint64

	// PendingRemovals is the number of removals that go on after their calls have failed: see
	// Group.Remove. AbandonedRemovals is how many were given up, for lack of time, or
	// because the group was closed. Their old values may be served until they expire.
	PendingRemovals   int
	AbandonedRemovals uint64

	// Revocations is the number of copies that this node has revoked, as the owner of their keys.
	// LeaseWaits is how often it has waited for the end of a lease, because a member did not
	// answer.
	Revocations, LeaseWaits uint64

	// PeerRequests has the requests to peers that are members now, by peer and outcome.
	PeerRequests []PeerRequests

	// Owned and Hot say how much the store holds of each kind. Evictions is the number of entries
	// that it dropped for lack of space.
	Owned, Hot Holding
	Evictions  uint64

	// MaxBytes is the group's memory budget on this node, in bytes.
	MaxBytes int64

	// SmallZones has the zones that are too small for the group's replicas, sorted by name. A zone
	// is added only after the ring has stayed the same for a minute.
	SmallZones []SmallZone

	// Times are those that the group has on this node now.
	Times Times

	// Snapshot says what has become of the entries that the group had on disk when the node
	// started.
	Snapshot SnapshotStatus

	// GetSeconds has the durations of Gets by source. Only some of the local and hot hits are
	// timed.
	GetSeconds map[Source]Histogram

	// OriginLoadSeconds has the durations of the Loader's calls.
	OriginLoadSeconds Histogram

	// WriteSeconds has the durations of the Writes.
	WriteSeconds Histogram
}

// SmallZone is a zone whose members get far more replicas than those of another zone. They evict
// replicas while the others still have room, so a crash may lose values.
type SmallZone struct {
	Zone string

	// Load is how many times as many entries its members should hold as those of the least loaded
	// zone, for the same weight. It is above 1.5.
	Load float64
}

// DownloadStats counts the Downloads of a group on one node.
type DownloadStats struct {
	Bytes    uint64 // that clients have got
	Failures uint64 // downloads that have failed, before or after their first bytes
}

// GossipRefused counts the gossip that a node has refused since it started. It is zero on a node
// that does not gossip.
type GossipRefused struct {
	Strangers uint64 // packets and streams of another cluster or secret, or malformed
	Invalid   uint64 // announcements of impossible members, and impossible news
	NameTaken uint64 // announcements of a name that another live member has
	Excessive uint64 // packets that are too large, and streams above the limit
}

// HandOver says how far a node has come with handing over entries to the members that own them now.
// A node does so after a change of the ring, and when it leaves. When it is done, this is about the
// last hand-over. The zero value means that there was none.
type HandOver struct {
	// Running means that entries are being handed over. Leaving means that the node leaves, or has
	// left.
	Running, Leaving bool

	// Entries is how many entries the node held at the beginning. Seen is how many of them it has
	// looked at.
	Entries, Seen int64

	// Given is how many entries were handed over. Refused is how many were not taken by all members
	// that should have them; those members are offered them again, unless an entry is stale and
	// they are full or of an older release. The others stay where they are.
	Given, Refused int64

	// Bytes is the size of the keys and values that were handed over.
	Bytes int64

	// Took is the time since the beginning, or, when the hand-over is done, the time that it took.
	Took time.Duration
}

// Holding is how much a store holds of one kind of entries.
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

// PeerRequests is the number of requests to one peer with the same outcome.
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
	if w := g.cfg.Gateway; w != nil && w.CountsDownloads {
		g.downloads, top = meter.NewDownloads(g.name, top), nil
	}
	g.meter.Init(g.name, top)
}

// Stats returns a snapshot of the counters of g on this node.
func (g *Group) Stats() GroupStats {
	c, held := &g.meter, g.store.Stats()
	s := GroupStats{
		Name:              g.name,
		Gets:              make(map[Source]uint64, len(sources)),
		Served:            c.Served(),
		OriginErrors:      c.LoadErrors.Load(),
		Owned:             Holding(held.Owned),
		Hot:               Holding(held.Hot),
		Evictions:         held.Evictions,
		MaxBytes:          g.store.MaxBytes(),
		Times:             shownTimes(g),
		GetSeconds:        make(map[Source]Histogram, len(sources)),
		OriginLoadSeconds: histogramOf(&c.LoadSeconds),
		WriteErrors:       c.WriteErrors.Load(),
		WriteSeconds:      histogramOf(&c.WriteSeconds),
	}
	s.Snapshot, s.Misses = g.snapshotStatus(), g.misses()
	for _, zone := range g.zones.Small() {
		s.SmallZones = append(s.SmallZones, SmallZone(zone))
	}
	s.OriginLoads, s.Writes = s.OriginLoadSeconds.Count, s.WriteSeconds.Count
	s.Revocations, s.LeaseWaits = g.near.Stats()
	s.PendingRemovals, s.AbandonedRemovals = g.removals.Stats()
	for _, r := range g.node.peers.View().Requests(g.name) {
		s.PeerRequests = append(s.PeerRequests, PeerRequests(r))
	}
	if d := g.downloads; d != nil {
		c, s.Downloads = &d.Gets, &DownloadStats{Bytes: d.Bytes.Load(), Failures: d.Failures.Load()}
	}
	s.PeerLoads = c.Gets(keystate.FromPeerLoad)
	for i, name := range sources {
		s.Gets[name] += c.Gets(keystate.Source(i))
		if keystate.Source(i) != keystate.FromPeerLoad {
			s.GetSeconds[name] = histogramOf(&c.GetSeconds[i])
		}
	}
	return s
}

// KeyGets is how often a key was requested.
type KeyGets struct {
	Group, Key string
	Gets       uint64
}

// KeySize is how long the value of a key is.
type KeySize struct {
	Group, Key string
	Bytes      int
}

// MostRequested returns the keys with the most Gets on this node within the last minutes, the first
// one with the most, and no more than limit. It also returns for how long they were counted, which
// is up to ten minutes. Gets that peers sent are not included: the peers count them.
//
// The numbers are estimates: if a group has more than some hundred Gets in a second, only some of
// them are looked at.
func (n *Node) MostRequested(limit int) (keys []KeyGets, counted time.Duration) {
	top, counted := n.topKeys.Top(limit)
	for _, k := range top {
		keys = append(keys, KeyGets{Group: k.Group, Key: k.Key.Key, Gets: k.Gets})
	}
	return keys, counted
}

// Largest returns the keys with the longest values that this node holds, the longest first, and no
// more than limit. It looks at everything that the node holds, so it takes a while: some
// milliseconds for a hundred thousand entries. An object is listed once, with its size, however
// few of its chunks the node holds. If the node lacks its Info, the size is the end of the last
// chunk here.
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
	case w == nil:
		return g.store.Largest(limit)
	case w.PartOf == nil:
		return nil
	default:
		return meter.LargestWholes(g.store.Cache, w.PartOf, limit)
	}
}

// relaxSampling lets all groups look at more of their Gets if there were few, until the node
// closes.
func (n *Node) relaxSampling() {
	for task.Sleep(n.ctx, meter.RelaxEvery) {
		for _, g := range n.groups.all() {
			if g.meter.Relax(); g.downloads != nil {
				g.downloads.Gets.Relax()
			}
		}
	}
}
