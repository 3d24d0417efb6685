package membership

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
)

// Seeds is the state of all seeds that were passed to [Cluster.Join]: see [Config.OnSeeds]. It is
// shared, and must not be modified.
type Seeds struct {
	// All has an element for each address of each seed, and one with an empty Addr for each invalid
	// seed and each name that does not resolve. A member that is known to have several of the
	// addresses appears once.
	All []Seed

	// Dropped lists the gossip addresses that a seed's DNS name had earlier, that its latest
	// complete lookup lacks, and that no other seed has. It has up to 1,024 for each name.
	Dropped []string
}

// Seed is one address at which a member is expected.
type Seed struct {
	Addr     string // IP:port of gossip; empty if it is unknown
	IsSelf   bool   // the address leads to this member
	HTTPAddr string // of the member last seen there, even if it is gone; empty if there was none
	IsAlive  bool   // that member is in the snapshot
}

// maxDropped limits the dropped addresses of one seed. The oldest are forgotten.
const maxDropped = 1024

// maxRemembered limits the addresses whose last member is remembered while no seed lists them.
const maxRemembered = 4096

// seedLists has the addresses of the seeds, if there is a Config.OnSeeds.
type seedLists struct {
	changed chan struct{}      // has an element if seedsLoop must run
	flushes chan chan struct{} // makes seedsLoop run, then close the channel

	mu      sync.Mutex // guards the fields below, and those of each watchedSeed
	watched []*watchedSeed
	invalid []string // the text of each invalid seed

	// processes has the process that last answered at each address that no member advertises.
	processes map[netip.AddrPort]uint64
}

// watchedSeed is a seed with a lookupLoop.
type watchedSeed struct {
	seed     seed
	lookedUp chan struct{} // closed when the first lookup has ended

	isReported bool             // Join has stopped waiting for the first lookup
	latest     seedList         // of the latest lookup
	listed     []netip.AddrPort // by the latest complete lookup, and by those after it
	dropped    []netip.AddrPort // oldest first; none is in listed
}

func newSeedLists() *seedLists {
	return &seedLists{
		changed: make(chan struct{}, 1), flushes: make(chan chan struct{}),
		processes: make(map[netip.AddrPort]uint64),
	}
}

// listSeeds starts the lookups of new seeds, and returns once OnSeeds has been told of them.
func (c *Cluster) listSeeds(ctx context.Context, seeds []seed, invalid []string) {
	if c.cfg.OnSeeds == nil {
		return
	}
	ctx, cancel := c.untilClosed(ctx)
	defer cancel()
	added := c.seedLists.watch(seeds)
	for _, w := range added {
		_ = c.spawn(func() { c.lookupLoop(w) }) // ctx ends if c is closed
	}
	soon, stop := context.WithTimeout(ctx, slowLookupWait)
	defer stop()
	for _, w := range added {
		select {
		case <-w.lookedUp:
		case <-soon.Done():
		}
	}
	if len(added) > 0 && c.transport.Advertised() != c.transport.Bound() {
		_, _ = c.ownAddr.await(soon) // for IsSelf; seedsLoop also runs after a late result
	}
	c.seedLists.report(added, invalid)
	done := make(chan struct{})
	select {
	case c.seedLists.flushes <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// watch adds those of the seeds that are new, and returns them.
func (l *seedLists) watch(seeds []seed) (added []*watchedSeed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range seeds {
		if !slices.ContainsFunc(l.watched, func(w *watchedSeed) bool { return w.seed == s }) {
			added = append(added, &watchedSeed{seed: s, lookedUp: make(chan struct{})})
		}
	}
	l.watched = append(l.watched, added...)
	return added
}

// report adds the seeds of one Join to Seeds, all at once. A part of them might pass for a
// majority.
func (l *seedLists) report(added []*watchedSeed, invalid []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range added {
		w.isReported = true
	}
	for _, text := range invalid {
		if len(l.invalid) < MaxSeeds && !slices.Contains(l.invalid, text) {
			l.invalid = append(l.invalid, text)
		}
	}
	signal(l.changed)
}

// set records the result of a lookup.
func (l *seedLists) set(w *watchedSeed, found seedList) {
	l.mu.Lock()
	defer l.mu.Unlock()
	addrs := found.addrs()
	missing := without(w.listed, addrs)
	w.latest, w.listed, w.dropped = found, addrs, without(w.dropped, addrs)
	if found.isComplete {
		w.dropped = append(w.dropped, missing...)
		w.dropped = w.dropped[max(0, len(w.dropped)-maxDropped):]
	} else {
		w.listed = append(w.listed, missing[:min(len(missing), maxDropped)]...)
	}
	signal(l.changed)
}

// identifySeed finds out which member has just answered at addr, if none advertises that address.
// It may be a mapped port, another interface or a load balancer, and may lead to this member.
func (c *Cluster) identifySeed(addr netip.AddrPort) {
	if c.cfg.OnSeeds == nil || c.table.isMemberAddr(addr) {
		return
	}
	_ = c.spawn(func() { // after Close, nobody needs the result
		process, err := c.transport.AskProcess(addr, c.id.cluster.Load())
		if err == nil { // otherwise the next attempt to rejoin asks again
			c.seedLists.setProcess(addr, process)
		}
	})
}

func (l *seedLists) setProcess(addr netip.AddrPort, process uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.processes) > MaxSeeds {
		clear(l.processes)
	}
	l.processes[addr] = process
	signal(l.changed)
}

// processAt returns the process that last answered at addr, or 0.
func (l *seedLists) processAt(addr netip.AddrPort) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.processes[addr]
}

// without returns a copy of addrs without duplicates, and without those in omit.
func without(addrs, omit []netip.AddrPort) (rest []netip.AddrPort) {
	seen := make(map[netip.AddrPort]bool, len(omit))
	for _, addr := range omit {
		seen[addr] = true
	}
	for _, addr := range addrs {
		if !seen[addr] {
			seen[addr] = true
			rest = append(rest, addr)
		}
	}
	return rest
}

// current returns a list for each seed, valid or not, and Seeds.Dropped.
func (l *seedLists) current() (lists []seedList, dropped []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var gone, listed []netip.AddrPort
	for _, w := range l.watched {
		if w.isReported {
			lists = append(lists, w.latest)
			gone = append(gone, w.dropped...)
			listed = append(listed, w.listed...)
		}
	}
	for _, addr := range without(gone, listed) {
		dropped = append(dropped, addr.String())
	}
	return append(lists, make([]seedList, len(l.invalid))...), dropped
}

// seedsLoop passes each change of Seeds to OnSeeds, until Close.
func (c *Cluster) seedsLoop() {
	var last Seeds
	var seen map[netip.AddrPort]Seed
	for {
		done := make(chan struct{})
		select {
		case <-c.ctx.Done():
			return
		case <-c.seedLists.changed:
		case done = <-c.seedLists.flushes:
		}
		lists, dropped := c.seedLists.current()
		seen = c.describeSeeds(lists, seen)
		next := Seeds{All: countOnce(lists, seen), Dropped: dropped}
		if !slices.Equal(next.All, last.All) || !slices.Equal(next.Dropped, last.Dropped) {
			last = next
			c.cfg.OnSeeds(next)
		}
		close(done)
	}
}

// describeSeeds returns what is known of each address in lists. before is its previous result.
func (c *Cluster) describeSeeds(lists []seedList, before map[netip.AddrPort]Seed) map[netip.AddrPort]Seed {
	self := c.Self()
	byAddr, byProcess := make(map[string]Member), make(map[uint64]Member)
	for _, m := range c.Snapshot().Members {
		if m.Process != self.Process && m.GossipAddr != self.GossipAddr {
			byAddr[m.GossipAddr], byProcess[m.Process] = m, m
		}
	}
	seeds := make(map[netip.AddrPort]Seed)
	if len(before) <= maxRemembered { // a failed lookup omits addresses for a while
		maps.Copy(seeds, before)
	}
	for _, l := range lists {
		for _, addr := range l.addrs() {
			s, process := Seed{Addr: addr.String()}, c.seedLists.processAt(addr)
			m, isAlive := byAddr[s.Addr]
			if !isAlive && process != 0 {
				m, isAlive = byProcess[process]
			}
			switch {
			case isAlive:
				s.HTTPAddr, s.IsAlive = m.HTTPAddr, true
			case process == self.Process, c.isOwnAddr(addr):
				s.HTTPAddr, s.IsAlive, s.IsSelf = self.HTTPAddr, true, true
			case !before[addr].IsSelf:
				s.HTTPAddr = before[addr].HTTPAddr
			}
			seeds[addr] = s
		}
	}
	return seeds
}

// countOnce returns Seeds.All. Of several addresses of a member, it keeps one at which it is alive.
func countOnce(lists []seedList, seeds map[netip.AddrPort]Seed) (all []Seed) {
	var addrs []netip.AddrPort
	unresolved := 0
	for _, l := range lists {
		chosen, missing := l.choose(seeds)
		addrs = append(addrs, chosen...)
		unresolved += missing
	}
	index := make(map[string]int) // in all, by HTTPAddr
	for _, addr := range without(addrs, nil) {
		s := seeds[addr]
		switch i, isRepeated := index[s.HTTPAddr]; {
		case !isRepeated || s.HTTPAddr == "":
			index[s.HTTPAddr] = len(all)
			all = append(all, s)
		case s.IsAlive && !all[i].IsAlive:
			all[i] = s
		}
	}
	return append(all, make([]Seed, unresolved)...)
}

// choose returns the addresses that count, and the number of unknown ones. If a name has both kinds
// of records, they list the same members, and only one kind may have the port of gossip.
func (l seedList) choose(seeds map[netip.AddrPort]Seed) (addrs []netip.AddrPort, unresolved int) {
	hasMember := func(addr netip.AddrPort) bool { return seeds[addr].HTTPAddr != "" }
	hasSRV := len(l.fromSRV) > 0 || l.unresolved > 0
	onlyIPsMatch := slices.ContainsFunc(l.fromIPs, hasMember) && !slices.ContainsFunc(l.fromSRV, hasMember)
	switch {
	case hasSRV && !onlyIPsMatch:
		return l.fromSRV, l.unresolved
	case len(l.fromIPs) > 0:
		return l.fromIPs, 0
	}
	return nil, 1
}
