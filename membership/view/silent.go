package view

import (
	"slices"
	"time"
)

const (
	// silentFor is how long views list a [Silent] member. Its host may never return.
	silentFor = time.Hour

	// maxSilent bounds the list. One is enough to keep values out of snapshots.
	maxSilent = 32
)

// Silent is a member that was excluded without evidence that its process has ended, and whose name
// has been in no view since. If all members stop, it may see them exit, and found a cluster.
type Silent struct {
	ID   ID
	Name string
	For  time.Duration // how much longer it is listed
}

// knownSilent is a Silent with the time of this process at which it is no longer listed.
type knownSilent struct {
	id    ID
	name  string
	until Time
}

// Silent returns the silent members that this process has learned of, as of the last input.
func (n *Node) Silent() (silent []Silent) {
	for _, s := range n.silent {
		if s.until > n.now {
			silent = append(silent, Silent{s.id, s.name, s.until - n.now})
		}
	}
	return silent
}

// ForgetSilent takes an operator's word that a silent member is dead, and reports whether it was
// listed. Later views lack it if this process proposes them.
func (n *Node) ForgetSilent(now Time, name string) (wasListed bool) {
	n.setClock(now)
	for i, s := range n.silent {
		if s.name == name && s.until > now {
			n.silent[i].until, wasListed = 0, true
		}
	}
	return wasListed
}

// noteSilent adds the list of a founded view. The process keeps what it knew before, because the
// view may be that of another cluster.
func (n *Node) noteSilent() {
	for _, s := range n.view.Silent[:min(len(n.view.Silent), maxSilent)] {
		if !slices.ContainsFunc(n.silent, func(known knownSilent) bool { return known.id == s.ID }) {
			n.silent = append(n.silent, knownSilent{s.ID, s.Name, n.now + min(s.For, silentFor)})
		}
	}
	n.silent = slices.DeleteFunc(n.silent, func(s knownSilent) bool {
		return slices.ContainsFunc(n.view.Members, func(m Member) bool { return m.Name == s.name })
	})
	n.silent = n.silent[max(len(n.silent)-maxSilent, 0):]
}

// passOnSilent adds the earlier silent members to a change, unless it admits their names again.
func (n *Node) passOnSilent(c *Change) {
	for _, s := range n.Silent() {
		isBack := slices.ContainsFunc(c.Put, func(m Member) bool { return m.Name == s.Name })
		if !isBack && len(c.Silent) < maxSilent {
			c.Silent = append(c.Silent, s)
		}
	}
}
