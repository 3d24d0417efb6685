package nearcache

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// MaxMessageBytes is the maximum size of a near-cache request.
const MaxMessageBytes = 1 << 20

// ID is the identity of a member. It is never 0.
type ID uint64

// Member is another member.
type Member struct {
	ID   ID
	Name string

	// Lease is the member's Config.Lease. If zero, the local Config.Lease is assumed.
	Lease time.Duration

	Link Link
}

// Authority has the methods of authority.Node that a Node needs.
type Authority interface {
	ID() uint64
	Serves() bool
}

// Config is what a Node needs of its member.
type Config struct {
	Context   context.Context // ends when the member is closed
	Tasks     *task.Scope
	Lease     time.Duration // the duration of the leases that this member grants
	Authority Authority
	Recheck   *recheck.Signal // announces leases that end early, or are renewed after expiry
	Machine   machine.Machine
	Slow      *slow.Watch
}

// Node has the leases of a member. Call Init before any other method. The methods may be called
// concurrently.
type Node struct {
	cfg         Config
	started     time.Time // all times in this package count from it
	groups      sync.Map  // maps the hash of a group's name to its *Coordinator
	members     atomic.Pointer[members]
	generations atomic.Uint64 // the last generation that was given to a borrower

	mu sync.Mutex // held while members is replaced
}

// members is an immutable snapshot of the other members.
type members struct {
	self      ID
	lenders   map[ID]*remoteLender
	borrowers map[ID]*remoteBorrower

	// bySlot also has borrowers that have left the cluster, but may still have a lease. A free slot
	// is nil.
	bySlot []*remoteBorrower
}

// Init prepares a Node that knows no other member.
func (n *Node) Init(cfg Config) {
	n.cfg = cfg
	n.started = time.Now()
	n.members.Store(new(members))
}

func (n *Node) now() time.Duration { return time.Since(n.started) - n.stood() }

func (n *Node) at(t time.Time) time.Duration { return t.Sub(n.started) - n.stood() }

func (n *Node) stood() time.Duration {
	if n.cfg.Machine.Stood == nil {
		return 0
	}
	return n.cfg.Machine.Stood()
}

// SetMembers sets the members that this node lends to and borrows from. Before it returns, it drops
// the copies borrowed from any member that is no longer listed.
func (n *Node) SetMembers(self ID, others []Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.members.Load()
	next := &members{self: self, lenders: make(map[ID]*remoteLender, len(others)), borrowers: make(map[ID]*remoteBorrower, len(others))}
	for _, m := range others {
		if self == old.self { // a new identity has no leases, and has granted none
			next.lenders[m.ID], next.borrowers[m.ID] = old.lenders[m.ID], old.borrowers[m.ID]
		}
	}
	next.bySlot = slices.Clone(old.bySlot)
	for slot, b := range next.bySlot {
		if b != nil && next.borrowers[b.ID] != b && !b.dismiss() {
			next.bySlot[slot] = nil
		}
	}
	for id, l := range old.lenders {
		if next.lenders[id] == nil {
			l.close()
		}
	}
	for _, m := range others {
		if next.lenders[m.ID] == nil {
			next.add(n, m)
		}
	}
	n.members.Store(next)
}

// Release ends the lease of a borrower that serves no copy any more, so that no write waits for it.
// It does not block.
func (n *Node) Release(id ID) {
	if b := n.members.Load().borrowers[id]; b != nil {
		n.cfg.Tasks.Go(b.release)
	}
}

// add registers m as a lender and as a borrower, in the first free slot.
func (all *members) add(n *Node, m Member) {
	slot := slices.Index(all.bySlot, nil)
	if slot < 0 {
		slot = len(all.bySlot)
		all.bySlot = append(all.bySlot, nil)
	}
	m.Lease = cmp.Or(m.Lease, n.cfg.Lease)
	b := &remoteBorrower{Member: m, node: n, slot: slot, generation: n.generations.Add(1)}
	b.onAnswer = b.endPost // cached, because creating a method value allocates
	all.lenders[m.ID] = &remoteLender{Member: m, node: n}
	all.borrowers[m.ID] = b
	all.bySlot[slot] = b
}

// ExpireLeases ends this member's leases, because its clock may have stood still while the owners
// waited them out. Replies to earlier requests renew none.
func (n *Node) ExpireLeases() {
	for _, l := range n.members.Load().lenders {
		l.expire()
	}
}

// Leave drops all copies, rejects new ones, and returns the leases to their owners, so that no
// write waits for this member once it has left.
func (n *Node) Leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Lease)
	defer cancel()
	var leased []*remoteLender
	for _, l := range n.members.Load().lenders {
		// Allow one extra lease duration, because a lease expires later at the owner.
		if until := l.close(); until != 0 && n.now() < until+l.Lease {
			leased = append(leased, l)
		}
	}
	task.Each(len(leased), func(i int) {
		// If the request fails, the lease simply expires.
		_, _ = leased[i].Link.Send(ctx, "", n.encode(nil, payload{kind: kindReturn}))
	})
}

// encode appends a request of this member to b.
func (n *Node) encode(b []byte, request payload) []byte {
	request.from = n.members.Load().self
	return request.appendTo(b)
}

// Serve answers the request of another member.
func (n *Node) Serve(request []byte) (reply []byte, err error) {
	r, err := parse(request)
	if err != nil {
		return nil, err
	}
	all := n.members.Load()
	l, b := all.lenders[r.from], all.borrowers[r.from]
	switch {
	case r.kind < kindRevoke || r.kind > kindReturn:
		return nil, errors.New("unknown near-cache message type")
	case l == nil: // this member has no copies from the sender, and grants it no lease
	case r.kind == kindRevoke:
		l.applyRevocations(&r, 0)
	case r.kind == kindReturn:
		b.release()
	default:
		r.hits.each(tagHits, n.countHit)
		return b.renew(), nil
	}
	return nil, nil
}

func (n *Node) countHit(hit groupKey) {
	if c, ok := n.group(hit.group); ok {
		c.cfg.Cache.Get(string(hit.name)) // a borrower has served its copy, which counts as a use
	}
}

func (n *Node) group(hash uint64) (*Coordinator, bool) {
	found, _ := n.groups.Load(hash)
	c, ok := found.(*Coordinator)
	return c, ok
}

func (n *Node) allCoordinators(yield func(*Coordinator) bool) {
	n.groups.Range(func(_, c any) bool { return yield(c.(*Coordinator)) })
}
