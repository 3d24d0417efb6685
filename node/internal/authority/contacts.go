package authority

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/view"
)

const (
	// maxWatched is how many members each process watches for their exit.
	maxWatched = 32

	// maxOmitted is how many addresses are remembered after their removal from a static list.
	maxOmitted = 64
)

// contacts is what a member knows of other processes, apart from the state machine.
type contacts struct {
	seeds        membership.Seeds // of a static list, they have only HTTP addresses
	expectsSeeds bool             // there are seeds, but they are not resolved yet
	unresolvedAt time.Time        // when seeds for which isUnresolved was true were last replaced
	gossip       membership.Snapshot
	hasGossiped  bool // gossip has listed another member
	isStatic     bool

	seen     map[uint64]uint64 // the boot IDs of the processes that gossip has listed, and that may still matter
	exited   map[uint64]bool   // the processes that have ended, but that gossip still lists
	watchers map[view.ID]watcher

	// ended has the last maxWatched members whose exit a watcher has seen. A late message may make
	// them matter again, and only the first watcher can see the FIN.
	ended []view.ID
}

// seedAddrs returns the seeds for view.Node.SetContacts. self is this member's address.
func (c *contacts) seedAddrs(self string) (addrs []string) {
	if c.expectsSeeds && len(c.seeds.All) == 0 {
		return []string{""}
	}
	for _, seed := range c.seeds.All {
		if seed.IsSelf {
			addrs = append(addrs, self)
		} else {
			addrs = append(addrs, seed.HTTPAddr)
		}
	}
	return addrs
}

// isUnresolved reports whether a seed does not resolve, and this member is no seed itself. If it is
// one, the name of another seed may appear only once it is ready.
func (c *contacts) isUnresolved() bool {
	isUnknown := func(s membership.Seed) bool { return s.Addr == "" }
	isSelf := func(s membership.Seed) bool { return s.IsSelf }
	return slices.ContainsFunc(c.seeds.All, isUnknown) && !slices.ContainsFunc(c.seeds.All, isSelf)
}

// UnresolvedUntil returns the last time at which a seed did not resolve while this member was no
// seed itself, or the zero time.
func (n *Node) UnresolvedUntil() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.contacts.isUnresolved() {
		return time.Now()
	}
	return n.contacts.unresolvedAt
}

// editContacts changes the contacts, also before Start.
func (n *Node) editContacts(edit func(*contacts)) {
	n.mu.Lock()
	edit(&n.contacts)
	n.mu.Unlock()
	n.input(n.applyContactsLocked)
}

// SetSeeds reports the seeds of gossip.
func (n *Node) SetSeeds(seeds membership.Seeds) {
	n.editContacts(func(c *contacts) {
		if c.isStatic {
			return
		}
		if c.isUnresolved() {
			c.unresolvedAt = time.Now()
		}
		c.seeds = seeds
	})
}

// SetGossip reports a snapshot of gossip.
func (n *Node) SetGossip(s membership.Snapshot) {
	n.editContacts(func(c *contacts) {
		if !c.isStatic && s.Version > c.gossip.Version {
			c.gossip = s
			c.hasGossiped = c.hasGossiped || len(s.Members) > 1
		}
	})
}

// SetList replaces gossip by a static list of addresses, of which self is this member's. They are
// its seeds, and its name. Members that the list no longer has must leave.
func (n *Node) SetList(self string, addrs []string) {
	n.input(func(now view.Time) {
		c := &n.contacts
		var dropped []string
		if c.isStatic {
			dropped = c.seeds.Dropped
			for _, seed := range c.seeds.All {
				dropped = append(dropped, seed.Addr)
			}
		}
		dropped = slices.DeleteFunc(dropped, func(addr string) bool { return slices.Contains(addrs, addr) })
		c.seeds = membership.Seeds{Dropped: dropped[max(len(dropped)-maxOmitted, 0):]}
		for _, addr := range addrs {
			c.seeds.All = append(c.seeds.All, membership.Seed{Addr: addr, HTTPAddr: addr, IsSelf: addr == self})
		}
		c.isStatic, c.gossip, c.seen = true, membership.Snapshot{}, nil
		p := &n.profile
		p.Name, p.Addr, p.GossipAddr, p.Omits = self, self, "", strings.Join(c.seeds.Dropped, " ")
		n.machine.SetProfile(now, *p)
		n.applyContactsLocked(now)
	})
}

// applyContactsLocked passes the contacts to the state machine.
func (n *Node) applyContactsLocked(now view.Time) {
	c, self := &n.contacts, n.machine.Self().Process
	var running []string
	for _, m := range c.gossip.Members {
		// The address of a dead process may pass to a member of another cluster.
		if m.Process != self && !m.Draining && !c.exited[m.Process] {
			running = append(running, m.HTTPAddr)
		}
	}
	for _, seed := range c.seeds.All {
		if c.isStatic && !seed.IsSelf {
			running = append(running, seed.HTTPAddr)
		}
	}
	n.machine.Hold(now, n.suspension != nil || c.gossip.NameTaken)
	n.machine.SetContacts(now, c.seedAddrs(n.profile.Addr), running)
	n.compareGossipLocked(now)
}

// compareGossipLocked finds the members that gossip has lost. One has exited if a later process has
// got its name. Gossip may also bring back an earlier one, from a member that was paused. A member
// that says that it has left may still vote.
func (n *Node) compareGossipLocked(now view.Time) {
	c := &n.contacts
	listed, named := make(map[uint64]uint64), make(map[string]uint64)
	for _, m := range c.gossip.Members {
		listed[m.Process], named[m.Name] = m.Boot, m.Boot
	}
	seen, failed := maps.Clone(listed), make(map[uint64]bool)
	for _, m := range n.machine.Watched() {
		process := m.ID.Process
		boot, wasSeen := c.seen[process]
		if _, isListed := listed[process]; !wasSeen || isListed {
			continue
		}
		seen[process], failed[process] = boot, true
		if named[m.Name] > boot {
			n.machine.Exited(now, m.ID)
		}
	}
	c.seen = seen
	maps.DeleteFunc(c.exited, func(process uint64, _ bool) bool {
		_, isListed := listed[process]
		return !isListed
	})
	n.machine.SetFailed(now, failed)
}

// findEvidenceLocked buries the silent members that the seeds no longer list. A list that lacks
// this member, or has a silent one, says nothing: this member may be the one that is cut off.
func (n *Node) findEvidenceLocked(now view.Time) {
	seeds := n.contacts.seeds
	if len(seeds.Dropped) == 0 || now < n.standing.Load().stuckFrom {
		return
	}
	isSelf := func(s membership.Seed) bool { return s.IsSelf }
	isSilent := func(s membership.Seed) bool { return !s.IsSelf && !n.answersLocked(s.HTTPAddr) }
	if !slices.ContainsFunc(seeds.All, isSelf) || slices.ContainsFunc(seeds.All, isSilent) {
		return
	}
	for _, m := range n.machine.Missing() {
		if slices.Contains(seeds.Dropped, cmp.Or(m.GossipAddr, m.Addr)) {
			n.cfg.Logger.Warn().Str("member", m.Name).Msg("no longer waiting for a silent member, because the seeds no longer list it")
			n.machine.Exited(now, m.ID)
		}
	}
}

// Forget takes an operator's word that a member is dead. It reports whether this one had taken
// that member for silent.
func (n *Node) Forget(name string) (wasMissing bool) {
	n.input(func(now view.Time) {
		wasMissing = n.machine.ForgetSilent(now, name)
		n.publishSilentLocked()
		for _, m := range n.machine.Missing() {
			if m.Name == name {
				wasMissing = true
				n.machine.Exited(now, m.ID)
			}
		}
	})
	return wasMissing
}

// silent is the result of view.Node.Silent at a time.
type silent struct {
	at      time.Time
	members []view.Silent
}

func (n *Node) publishSilentLocked() { n.silent.Store(&silent{time.Now(), n.machine.Silent()}) }

// Silent returns the names of the excluded members that may still run. It takes no lock.
func (n *Node) Silent() (names []string) {
	s := n.silent.Load()
	if s == nil {
		return nil
	}
	for _, m := range s.members {
		if time.Since(s.at) < m.For {
			names = append(names, m.Name)
		}
	}
	return names
}

// watchLocked watches the members that follow this one by name, and no others, for their exit.
func (n *Node) watchLocked() {
	members := n.machine.Watched()
	first, _ := slices.BinarySearchFunc(members, n.profile.Name, func(m view.Member, name string) int { return cmp.Compare(m.Name, name) })
	old := n.contacts.watchers
	n.contacts.watchers = make(map[view.ID]watcher)
	for i := range min(len(members), maxWatched) {
		m := members[(first+i)%len(members)]
		w, ok := old[m.ID]
		if !ok {
			w = n.watchOneLocked(m)
		}
		n.contacts.watchers[m.ID] = w
		delete(old, m.ID)
	}
	for _, w := range old {
		w.stop()
	}
}

// watcher waits for the exit of a member.
type watcher struct {
	member  view.Member
	started time.Time
	stop    context.CancelFunc
}

// rewatchLocked connects again to a member whose address another process claims. If its host was
// lost, the open connection ends only by a keepalive, which takes long.
func (n *Node) rewatchLocked(claimant view.Peer) {
	for id, w := range n.contacts.watchers {
		if w.member.Addr == claimant.Addr && id.Process != claimant.ID.Process && time.Since(w.started) > n.cfg.Term {
			w.stop()
			n.contacts.watchers[id] = n.watchOneLocked(w.member)
		}
	}
}

func (n *Node) watchOneLocked(m view.Member) watcher {
	ctx, stop := context.WithCancel(n.cfg.Context)
	c := &n.contacts
	hasEnded := slices.Contains(c.ended, m.ID)
	n.cfg.Tasks.Go(func() {
		if hasEnded || n.cfg.Peers.AwaitExit(ctx, m) == nil {
			n.input(func(now view.Time) {
				c.ended = append(c.ended[max(len(c.ended)+1-maxWatched, 0):], m.ID)
				c.exited[m.ID.Process] = true
				n.applyContactsLocked(now)
				n.machine.Exited(now, m.ID)
			})
		}
	})
	return watcher{m, time.Now(), stop}
}
