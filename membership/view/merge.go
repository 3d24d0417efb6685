package view

import (
	"cmp"
	"time"
)

// The winner of a merge cannot know which keys the loser has written, so it drops all that it can
// reload. Its entries without an origin stay, which is an exception in docs/trust.md. It cannot
// tell these histories apart:
//
//  1. The loser has written key K, and has evicted it or its tombstone since.
//  2. The loser has written another key.
//
// Clusters that run in turn meet too, if one restores a snapshot that is older than the other's
// writes:
//
//  1. A stops, and then B, whose snapshot has all entries.
//  2. A starts, founds a cluster, invalidates key K, and stops.
//  3. B starts, founds a cluster, and restores K. It does not wait for A, which had left.
//  4. A starts, and joins B. Its snapshot says that it has written since B's was saved.

// Moment is a point in the life of a cluster. The zero value stands for never.
type Moment struct {
	Cluster uint64

	// Age counts until the call or the message that has the Moment. In a Node, it counts until the
	// Time 0. Timestamps would not do, because the clocks of two clusters may differ by any amount.
	Age time.Duration

	// IsOngoing is for a cluster that this process has given up, and that may still run.
	IsOngoing bool `json:",omitzero"`
}

func (m Moment) isNever() bool { return m.Cluster == 0 }

// olderBy returns the moment as seen after some more time, which may be negative.
func (m Moment) olderBy(d time.Duration) Moment {
	if !m.isNever() {
		m.Age += d
	}
	return m
}

// NoteWrite records that this member acknowledges a write. If its cluster later loses a merge, the
// winner drops what it can reload.
func (n *Node) NoteWrite(now Time) {
	n.setClock(now)
	if !n.Wrote {
		n.Wrote = true
		n.broadcast(Message{})
	}
	n.settle()
}

// NoteRestore records that this member is about to restore entries that were saved at a moment. It
// must store them only in a later view, so that each leader knows by then. saved.Cluster is 0 if
// the entries reflect no write.
func (n *Node) NoteRestore(now Time, saved Moment) {
	n.setClock(now)
	saved.Cluster = cmp.Or(saved.Cluster, n.view.Cluster)
	n.learnFromPeer(Progress{Restored: saved})
	n.settle()
}

// LastWrite returns [Config.Wrote] for the next process of this member.
func (n *Node) LastWrite(now Time) Moment {
	switch {
	case n.Wrote:
		return Moment{Cluster: n.view.Cluster}
	case n.wrote.IsOngoing:
		return Moment{Cluster: n.wrote.Cluster}
	}
	return n.wrote.olderBy(now)
}

// passOnWrites makes the earlier writes of this member those of its founded cluster, whose entries
// reflect them. The writes of an earlier process pass only to other members: one that restarts
// alone may be about to return to the cluster that has acknowledged them.
func (n *Node) passOnWrites() {
	switch {
	case n.wrote.IsOngoing:
		n.Wrote, n.wrote = true, Moment{}
	case !n.wrote.isNever() && len(n.view.Members) > 1:
		n.wrote.Cluster = n.view.Cluster
	}
}

// mayHaveMissed reports whether this cluster's entries may be older than the writes of a joiner.
func (n *Node) mayHaveMissed(wrote Moment) bool {
	switch {
	case wrote.isNever(), wrote.Cluster == n.view.Cluster:
		return false
	case wrote.IsOngoing:
		return true
	}
	saved := n.Restored
	return !saved.isNever() && wrote.Cluster != saved.Cluster && wrote.Age <= saved.Age
}

// earlier returns the earlier of two moments.
func earlier(a, b Moment) Moment {
	if a.isNever() || (!b.isNever() && b.Age > a.Age) {
		return b
	}
	return a
}
