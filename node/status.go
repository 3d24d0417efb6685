package node

import "time"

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
