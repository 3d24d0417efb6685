package view

import (
	"slices"
	"time"
)

// SilentFor is how long views list a [Silent] member. Its host may be gone for good.
const SilentFor = time.Hour

// Silent is a member that was excluded without evidence that its process has ended, and whose name
// has been in no view since. If all members stop, it may see them exit, and found a cluster.
type Silent struct {
	ID   ID
	Name string
	For  time.Duration // how much longer it is listed
}

// Silent returns the silent members of the last founded view, as of the last input.
func (n *Node) Silent() (silent []Silent) {
	for _, s := range n.silent {
		s.For -= n.now
		if s.For > 0 {
			silent = append(silent, s)
		}
	}
	return silent
}

// ForgetSilent takes an operator's word that a silent member is dead, and reports whether it was
// listed. Later views lack it if this process proposes one of them.
func (n *Node) ForgetSilent(name string) bool {
	i := slices.IndexFunc(n.silent, func(s Silent) bool { return s.Name == name && s.For > n.now })
	if i >= 0 {
		n.silent[i].For = 0
	}
	return i >= 0
}

// noteSilent takes the list from a new view. A member that was listed before keeps its time.
func (n *Node) noteSilent() {
	known := n.silent
	n.silent = nil
	for _, s := range n.view.Silent {
		s.For += n.now
		if i := slices.IndexFunc(known, func(k Silent) bool { return k.ID == s.ID }); i >= 0 {
			s = known[i]
		}
		n.silent = append(n.silent, s)
	}
}

// passOnSilent adds the earlier silent members to a change, unless it admits their names again.
func (n *Node) passOnSilent(c *Change) {
	for _, s := range n.Silent() {
		if !slices.ContainsFunc(c.Put, func(m Member) bool { return m.Name == s.Name }) {
			c.Silent = append(c.Silent, s)
		}
	}
}
