package membership

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// table holds the members that memberlist has reported. Its methods are called while memberlist
// holds its lock, so they only copy data and signal channels.
type table struct {
	// changed has an element if the table has changed since the last takeUpdate.
	changed chan struct{}

	// newRound has an element if a round of acknowledgements has started: see joinAcks.
	newRound chan struct{}

	// acked has an element if a member has acknowledged this one, or is gone.
	acked chan struct{}

	// memberSeen has an element if a member was added or changed, or if the last other one on the
	// ring is gone. It is for reachLoop.
	memberSeen chan struct{}

	// maxMembers limits the memory that announcements of new names can fill.
	maxMembers int

	mu           sync.Mutex // guards the fields below
	self         Member
	leaving      bool                  // this member has announced that it will leave
	others       map[string]Member     // by name
	othersOnRing int                   // number of others that are not Unreached
	firstMetAt   time.Time             // when this member last met another one and knew none before
	ringMetAt    time.Time             // the same for members on the ring
	gone         map[string]Member     // last state of members gone since the last takeUpdate
	addrs        map[string]addrOwners // by gossip address of the others

	// ownAddrHolder is the name of the member that answers at the address that this one advertises,
	// if there is one.
	ownAddrHolder string

	// leftBoots has the boot IDs of members that have left, by name, until memberlist removes them.
	leftBoots map[string]uint64

	acks      joinAcks
	claimant  Member // last other member announced under this one's name, while that is a conflict
	nameTaken bool   // the claimant has the name
}

func newTable(self Member, maxMembers int) *table {
	return &table{
		changed:    make(chan struct{}, 1),
		newRound:   make(chan struct{}, 1),
		acked:      make(chan struct{}, 1),
		memberSeen: make(chan struct{}, 1),
		maxMembers: maxMembers,
		self:       self,
		others:     make(map[string]Member),
		gone:       make(map[string]Member),
		addrs:      make(map[string]addrOwners),
		leftBoots:  make(map[string]uint64),
		acks:       newJoinAcks(),
	}
}

// signal puts an element into a channel with room for one, unless it is full.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (t *table) put(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, gone := t.applyIntentLocked(m)
	if gone {
		return
	}
	t.startFirstRoundLocked(m)
	t.putLocked(m)
	signal(t.changed)
	signal(t.memberSeen)
}

// startFirstRoundLocked starts a round of acknowledgements if m is the first member that this one
// meets, or the first on the ring.
func (t *table) startFirstRoundLocked(m Member) {
	first := len(t.others) == 0
	if first {
		t.firstMetAt = time.Now()
	}
	if m.onRing() && t.othersOnRing == 0 {
		t.ringMetAt = time.Now()
		t.startRoundLocked()
	} else if first && t.self.Reach == Unreached {
		t.startRoundLocked()
	}
}

func (t *table) remove(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leftBoots, name)
	if m, ok := t.others[name]; ok {
		t.dropLocked(m)
		signal(t.changed)
	}
}

func (t *table) putLocked(m Member) {
	t.countOnRingLocked(t.others[m.Name], -1)
	t.unindexAddrLocked(t.others[m.Name])
	t.others[m.Name] = m
	t.addrs[m.GossipAddr] = t.addrs[m.GossipAddr].with(m)
	t.countOnRingLocked(m, 1)
}

func (t *table) dropLocked(m Member) {
	t.countOnRingLocked(m, -1)
	delete(t.others, m.Name)
	t.unindexAddrLocked(m)
	if len(t.gone) < t.maxMembers {
		t.gone[m.Name] = m
	}
	signal(t.acked)
	if m.onRing() && t.othersOnRing == 0 {
		signal(t.memberSeen)
	}
}

// countOnRingLocked adds n to othersOnRing if m is on the ring. m may be the zero Member.
func (t *table) countOnRingLocked(m Member, n int) {
	if m.Name != "" && m.onRing() {
		t.othersOnRing += n
	}
}

// takeUpdate returns the next snapshot without Version and Left, and the members gone since the
// last call, by name.
func (t *table) takeUpdate() (next Snapshot, gone map[string]Member) {
	t.mu.Lock()
	members := make([]Member, 0, len(t.others)+1)
	if t.nameTaken {
		members = append(members, t.claimant)
	} else {
		members = append(members, t.selfInSnapshotLocked())
	}
	for _, m := range t.others {
		if !t.isSupersededLocked(m) {
			members = append(members, m)
		}
	}
	next = Snapshot{Members: members, NameTaken: t.nameTaken}
	gone, t.gone = t.gone, make(map[string]Member)
	t.mu.Unlock()

	slices.SortFunc(next.Members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return next, gone
}

// hasRoom reports whether a member of that name may be added. Members that have left take room
// until memberlist removes them.
func (t *table) hasRoom(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, known := t.others[name]
	_, left := t.leftBoots[name]
	return known || left || len(t.others)+len(t.leftBoots) < t.maxMembers-1
}

// member returns the other member of that name.
func (t *table) member(name string) (Member, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, ok := t.others[name]
	return m, ok
}

// size returns the number of members, this one included.
func (t *table) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.others) + 1
}

// startLeaving marks this member as about to leave.
func (t *table) startLeaving() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.Draining, t.leaving = true, true
	signal(t.changed)
}

// isLeaving reports whether this member has announced that it will leave.
func (t *table) isLeaving() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.leaving
}

// selfMember returns this member as it announces itself.
func (t *table) selfMember() Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self
}

// addrOwners sums up the members that claim one gossip address. Only one of them can be there. It
// is the one that started last; the others are dead, though nobody has noticed yet. The table keeps
// them, because the claim of the last one may be false, and it may be found dead before them.
//
// A member off the ring does not supersede one on the ring. Nobody has reached it yet, so its
// settings may be a copy of the other's.
type addrOwners struct {
	members      int
	newestBoot   uint64 // largest boot ID
	newestOnRing uint64 // largest boot ID of members on the ring
}

// with returns o with one more member.
func (o addrOwners) with(m Member) addrOwners {
	o.members++
	o.newestBoot = max(o.newestBoot, m.Boot)
	if m.onRing() {
		o.newestOnRing = max(o.newestOnRing, m.Boot)
	}
	return o
}

// isMemberAddr reports whether another member gossips at addr.
func (t *table) isMemberAddr(addr netip.AddrPort) bool {
	text := addr.String()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.addrs[text].members > 0
}

// isSupersededLocked reports whether another member has taken over the address of m: this one, or
// one that started after m.
func (t *table) isSupersededLocked(m Member) bool {
	switch owners := t.addrs[m.GossipAddr]; {
	case m.GossipAddr == t.self.GossipAddr:
		return t.self.Reach != Unreached || m.Name != t.ownAddrHolder
	case m.onRing():
		return m.Boot < owners.newestOnRing
	default:
		return m.Boot < owners.newestBoot
	}
}

// unindexAddrLocked removes m from the index, if it is there.
func (t *table) unindexAddrLocked(m Member) {
	owners, ok := t.addrs[m.GossipAddr]
	if !ok {
		return
	}
	delete(t.addrs, m.GossipAddr)
	if owners.members == 1 {
		return
	}
	var left addrOwners
	for _, other := range t.others {
		if other.GossipAddr == m.GossipAddr && other.Name != m.Name {
			left = left.with(other)
		}
	}
	t.addrs[m.GossipAddr] = left
}
