package node

import "time"

// SnapshotState says what has become of the entries that a group had in its node's snapshot. It is
// empty if the group had none.
type SnapshotState string

// A snapshot waits, and is then either restored or dropped.
const (
	// SnapshotWaiting means that the entries stay on disk until members have said what was written
	// since they were saved.
	SnapshotWaiting SnapshotState = "waiting"

	// SnapshotRestoring means that the entries are being read, or are on their way to the members
	// that hold their keys now.
	SnapshotRestoring SnapshotState = "restoring"

	// SnapshotRestored means that the entries which were still current are back in the cluster.
	SnapshotRestored SnapshotState = "restored"

	// SnapshotDropped means that the entries were given up.
	SnapshotDropped SnapshotState = "dropped"
)

// SnapshotStatus says how far a node has come with the snapshot of a group. The zero value means
// that the group had none.
type SnapshotStatus struct {
	State SnapshotState

	// Since is when the snapshot got this state.
	Since time.Time

	// Entries is how many entries the files have, or zero if they could not be read. Restored is
	// how many of them were stored so far.
	Entries, Restored int64

	// WaitingFor has the sorted names of the members for which the snapshot waits.
	WaitingFor []string

	// Reason says in plain words why the snapshot was dropped, why some entries were left out, or
	// why waiting alone will not help. It is meant for people, and its words may change.
	Reason string
}

func (g *Group) snapshotStatus() SnapshotStatus {
	s := g.snapshot.Status()
	return SnapshotStatus{
		State: SnapshotState(s.State), Since: s.Since, Entries: s.Entries, Restored: s.Restored, WaitingFor: s.WaitingFor, Reason: s.Reason,
	}
}

// SlowWrites tells of the writes that have waited for one member for more than about 250 ms, within
// the last five minutes. These are the node's own writes, and those that it makes for others. So a
// writer names the owner of the key, and the owner names the member that it has waited for in turn.
type SlowWrites struct {
	// Member is the name of the member that was waited for.
	Member string

	// Count is the number of such waits. Longest is how long the longest one took, to about 100 ms.
	// Last is when the last one ended.
	Count   int
	Longest time.Duration
	Last    time.Time

	// Reason says in plain words why the last write needed that member, such as that it owns the
	// key. It is meant for people, and its words may change.
	Reason string
}
