package membership

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

// Limits that the tests need.
const (
	MaxNameBytes     = maxNameBytes
	MaxZoneBytes     = maxZoneBytes
	MaxWeight        = maxWeight
	MaxFailedMembers = maxFailedMembers
	FailedMemberTTL  = failedMemberTTL
	MaxIncoming      = gossipnet.MaxIncoming
	MaxPacket        = gossipnet.MaxPacketBytes
	MaxKeys          = maxKeys
)

// EncodeMeta calls encodeMeta.
func EncodeMeta(m Member) ([]byte, error) { return encodeMeta(m) }

// DecodeMember calls decodeMember.
func DecodeMember(name string, ip []byte, port uint16, meta []byte, allowForeign bool) (Member, error) {
	return decodeMember(name, ip, port, meta, allowForeign)
}

// Changes returns the changes between two lists of members, as "kind: name".
func Changes(before, after []Member, gone map[string]Member) []string {
	var all []string
	for _, c := range changes(before, after, gone) {
		all = append(all, string(c.kind)+": "+c.member.Name)
	}
	return all
}

// ParseSeed returns a seed in canonical form.
func ParseSeed(text string) (string, error) {
	s, err := parseSeed(text)
	if err != nil {
		return "", err
	}
	return s.String(), nil
}

// IsLookedFor reports whether c contacts a seed at an address again, because it knows no member
// there.
func IsLookedFor(c *Cluster, addr netip.AddrPort) bool {
	unknown, _ := c.unknownAddrs([]netip.AddrPort{addr})
	return len(unknown) == 1
}

// FailedMembers is an address book without seeds.
type FailedMembers struct{ book *addressBook }

// NewFailedMembers returns an empty FailedMembers.
func NewFailedMembers() FailedMembers { return FailedMembers{newAddressBook()} }

// Died records that m failed at now.
func (f FailedMembers) Died(m Member, now time.Time) { f.book.update([]change{{memberFailed, m}}, now) }

// Left records that m left at now.
func (f FailedMembers) Left(m Member, now time.Time) { f.book.update([]change{{memberLeft, m}}, now) }

// Joined records that m joined at now.
func (f FailedMembers) Joined(m Member, now time.Time) {
	f.book.update([]change{{memberJoined, m}}, now)
}

// Addrs returns the addresses of all failed members.
func (f FailedMembers) Addrs(now time.Time) []netip.AddrPort { return f.book.failedAddrs(now) }

// WithoutOwnAddrs calls withoutOwnAddrs.
func (c *Cluster) WithoutOwnAddrs(addrs ...netip.AddrPort) []netip.AddrPort {
	return c.withoutOwnAddrs(addrs)
}

// Tunnels returns the number of tunnels that c has to other members. It reads them by reflection,
// because the test files of package gossipnet cannot export anything to this package.
func (c *Cluster) Tunnels() int {
	tunnels := reflect.ValueOf(c.transport).Elem().FieldByName("tunnels")
	mu := (*sync.Mutex)(tunnels.FieldByName("mu").Addr().UnsafePointer())
	mu.Lock()
	defer mu.Unlock()
	return tunnels.FieldByName("open").Len()
}

// Taker returns a function that takes an update from a table of n members, and returns how many
// members it has.
func Taker(n int) func() int {
	t := newTable(Member{Name: "self"}, n)
	for i := range n - 1 {
		name := fmt.Sprint("member-", i)
		t.put(Member{Name: name, GossipAddr: name})
	}
	return func() int { return len(Table{t}.Take()) }
}

// newDelegate returns the delegate of a member without a network.
func newDelegate(maxMembers int) *delegate {
	return &delegate{state: newState(Config{MaxMembers: maxMembers}.withDefaults(), Member{Name: "self"}, newIdentity("self"))}
}

// Standing says whether the others have acknowledged a member.
type Standing struct{ Known, Settled bool }

// Standing returns that of the current round.
func (c *Cluster) Standing() Standing {
	s := c.table.standing()
	return Standing{Known: s.isKnown, Settled: s.isSettled}
}

// IsAlone calls isAlone.
func (c *Cluster) IsAlone() bool { return c.isAlone() }

// Patience calls patience.
func (c *Cluster) Patience() time.Duration { return c.patience() }

// Ask starts a new round of acknowledgements.
func (c *Cluster) Ask() {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	c.table.startRoundLocked()
}

// Memory returns how many bytes a member that knows m keeps of a message.
func Memory(m Member, news []byte) (bytes int, err error) {
	d := newDelegate(2)
	d.table.put(m)
	err = d.handleNews(news)
	for _, passed := range d.broadcasts.queue.GetBroadcasts(0, math.MaxInt) {
		bytes += len(passed)
	}
	for name := range d.ackRequests.pending {
		bytes += len(name)
	}
	return bytes, err
}

// Table is the table of a member.
type Table struct{ t *table }

// NewTable returns the table of a member alone.
func NewTable(self string, maxMembers int) Table {
	return Table{newTable(Member{Name: self}, maxMembers)}
}

// Put adds m, if there is room. If m has no gossip address, it gets its name as address.
func (t Table) Put(m Member) {
	m.GossipAddr = cmp.Or(m.GossipAddr, m.Name)
	if t.t.hasRoom(m.Name) {
		t.t.put(m)
	}
}

// Remove removes a member, as if memberlist had reported its death.
func (t Table) Remove(name string) { t.t.remove(name) }

// HandleLeaveIntent handles the message that a member is about to leave, or has left.
func (t Table) HandleLeaveIntent(name string, boot uint64, left bool) {
	t.t.handleLeaveIntent(name, boot, left)
}

// Take returns the current members.
func (t Table) Take() []Member {
	next, _ := t.t.takeUpdate()
	return next.Members
}

// Fate returns what has happened to a member since the last update was taken.
func (t Table) Fate(name string) string {
	next, gone := t.t.takeUpdate()
	for _, m := range next.Members {
		switch {
		case m.Name == name && m.Draining:
			return "draining"
		case m.Name == name:
			return "there"
		}
	}
	switch m, ok := gone[name]; {
	case !ok:
		return "never there"
	case m.Draining:
		return "left"
	}
	return "died"
}

// Addressee returns the process for which envelopes are after some announcements at one address.
func Addressee(announced ...Member) uint64 {
	processes := newProcessTable(10)
	for _, m := range announced {
		processes.put(m)
	}
	process, _ := processes.at(announced[0].GossipAddr)
	return process
}
