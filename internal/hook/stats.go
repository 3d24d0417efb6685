package hook

import "time"

// Stats is the part of a node.Stats that only the pages for operators and the metrics show.
type Stats struct {
	// View is the view that the members have agreed on.
	View View

	// GossipRefused counts the gossip messages that this node has refused.
	GossipRefused GossipRefused

	// HandOver is the progress of the current or last handoff.
	HandOver HandOver

	// SlowWrites lists the members that have delayed writes on this node in the last five minutes,
	// sorted by name. The length of the list is bounded.
	SlowWrites []SlowWrites

	// CutLinks lists the members that this node reaches only through another one, sorted by name.
	CutLinks []CutLink

	SQLCaches []SQLCacheStats // in the order of their creation
	Databases []DatabaseStats // in the order in which they were opened
}

// GroupStats is that part of a node.GroupStats.
type GroupStats struct {
	// Downloads is nil unless the group has Gateway.CountsDownloads, as groups of package objects
	// do. Each download then counts as one Get, with the most distant source of any of its parts.
	// Served and the counts of loads and entries still refer to parts.
	Downloads *DownloadStats

	// SmallZones lists the zones that are too small for the group's replicas, sorted by name. A
	// zone is listed only after the ring has been stable for a minute.
	SmallZones []SmallZone
}

// CutLink is a member that this node cannot reach directly, although other members can. One of
// those relays its requests until the link works again.
type CutLink struct {
	Member string    // the name of the member at the other end
	Via    string    // the name of the member that relays the requests
	Since  time.Time // when the node began to use a relay
}

// SlowWrites summarizes the writes that waited more than about 250 ms for one member in the last
// five minutes. It covers the node's own writes and those that it applies for other members. To
// find the cause, follow the chain: the writer names the key's owner, and the owner names the
// member that it waited for.
type SlowWrites struct {
	// Member is the name of the member that caused the waits.
	Member string

	// Count is the number of such waits. Longest is the duration of the longest, to within about
	// 100 ms. Last is when the most recent one ended.
	Count   int
	Longest time.Duration
	Last    time.Time

	// Reason explains why the last write needed that member, for example because it owns the key.
	// It is human-readable text that may change between releases.
	Reason string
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
	// member that should hold them.
	Given, Refused int64

	// Bytes is the total size of the keys and values that were handed off.
	Bytes int64

	// Took is the time elapsed so far or, once the handoff has finished, its duration.
	Took time.Duration
}

// SmallZone is a zone whose members are assigned far more replicas than those of another zone. They
// evict replicas while other members still have free memory, so a crash may lose values.
type SmallZone struct {
	Zone string

	// Load is the ratio of the entries assigned to this zone's members to those assigned in the
	// least loaded zone, per unit of weight. It is above 1.5.
	Load float64
}

// DownloadStats counts the downloads of a group on one node.
type DownloadStats struct {
	Bytes    uint64 // bytes sent to clients
	Failures uint64 // downloads that failed, before or after their first byte
}

// View describes the view that the members have agreed on, and a node's place in it.
type View struct {
	Number  uint64   // 0 if the node knows no founded cluster
	Leader  string   // the member that grants leases
	Members []string // sorted; they lack the node if it is only their client

	HasLease bool // the node serves from memory
	HadLease bool // it has done so at some time
	IsOpen   bool // no member acts on an earlier view

	// WaitingFor has the members of the node's last view that neither answer nor are known to be
	// dead. It is empty while the node has a lease.
	WaitingFor []string
}
