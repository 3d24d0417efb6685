package lend

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/lend/internal/pb"
)

// Loan stands for all copies that a group has from one owner. Each copy has a Tag with the number
// of its Loan. To drop all of them, the group forgets the Loan, and the store evicts them later.
type Loan struct {
	number uint32
	lender *lender // nil if the copies need no lease
	ended  atomic.Bool
}

// loans are the loans of a group at one moment. They are never changed.
type loans struct {
	byNumber map[uint32]*Loan
	byLender map[*lender]*Loan
}

var noLoans = &loans{map[uint32]*Loan{}, map[*lender]*Loan{}}

func (l *loans) clone() *loans { return &loans{maps.Clone(l.byNumber), maps.Clone(l.byLender)} }

// Tag is what the store keeps with a copy: the number of its Loan, and how many milliseconds its
// value lives longer than the copy. It is never 0.
type Tag uint64

const (
	lifeBits = 40
	forever  = 1<<lifeBits - 1
	maxLoan  = 1<<(64-lifeBits) - 1
)

// Tag returns the Tag of a copy with a TTL, whose value has a life left. 0 means for ever.
func (l *Loan) Tag(ttl, life time.Duration) Tag {
	longer := Tag(forever)
	if life > 0 {
		longer = Tag(min(max(life-ttl, 0).Milliseconds(), forever-1))
	}
	return Tag(l.number)<<lifeBits | longer
}

func (t Tag) loan() uint32 { return uint32(t >> lifeBits) }

// Life returns what is left of the life of a value, if a TTL is left of its copy.
func (t Tag) Life(ttl time.Duration) time.Duration {
	if t&forever == forever {
		return 0
	}
	return ttl + time.Duration(t&forever)*time.Millisecond
}

// From returns the Loan for copies from a member, or nil if that lends nothing. Call it before the
// request is sent. If all copies are revoked meanwhile, the reply then gets a Loan that has ended.
func (g *Group) From(owner ID) *Loan {
	l := g.node.members.Load().lenders[owner]
	if l == nil {
		return nil
	}
	return g.loanOf(l)
}

// Unleased returns the Loan for copies that need no lease, because every write reaches this member.
func (g *Group) Unleased() *Loan { return g.loanOf(nil) }

// EndUnleased drops the copies that need no lease.
func (g *Group) EndUnleased() { g.endLoan(nil) }

func (g *Group) loanOf(l *lender) *Loan {
	if loan := g.loans.Load().byLender[l]; loan != nil {
		return loan
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	old := g.loans.Load()
	if loan := old.byLender[l]; loan != nil || !g.open.Load() { // a group that is not open misses revocations
		return loan
	}
	for taken := true; taken; taken = old.byNumber[g.lastLoan] != nil {
		g.lastLoan = g.lastLoan%maxLoan + 1
	}
	loan, next := &Loan{number: g.lastLoan, lender: l}, old.clone()
	next.byNumber[loan.number], next.byLender[l] = loan, loan
	g.loans.Store(next)
	return loan
}

func (g *Group) endLoan(l *lender) {
	g.mu.Lock()
	defer g.mu.Unlock()
	old := g.loans.Load()
	if loan := old.byLender[l]; loan != nil {
		loan.ended.Store(true)
		next := old.clone()
		delete(next.byNumber, loan.number)
		delete(next.byLender, l)
		g.loans.Store(next)
	}
}

// Take notes the Receipt in the reply to a request that was sent at asked, or later. It reports
// whether the value is lent. Until covered, the owner has changed the key only after DropCopy.
//
// covered is never in the future: to revoke all copies ends the Loan, and calls no DropCopy.
func (l *Loan) Take(r Receipt, asked time.Time) (lent bool, covered time.Time) {
	n, now := l.lender.node, time.Now()
	lent, renewed := l.lender.take(r, n.at(asked))
	switch {
	case !lent || l.ended.Load():
		return false, asked
	case !renewed:
		return true, asked
	}
	return true, asked.Add(min(now.Sub(asked), l.lender.Lease))
}

// MayServe reports whether a copy may be served. read must read the copy from the store again, and
// return its Tag. The heartbeat that has renewed the lease may have revoked what was read before.
func (g *Group) MayServe(t Tag, read func() Tag) bool {
	loan := g.loans.Load().byNumber[t.loan()]
	if loan == nil || loan.lender == nil {
		return loan != nil
	}
	return loan.lender.use(g.cfg.Name) && read().loan() == t.loan() && !loan.ended.Load()
}

// AwaitLease waits for a moment if MayServe has refused a copy only because its lease had ended.
// One heartbeat is cheaper than to fetch each value again.
func (g *Group) AwaitLease(ctx context.Context, t Tag) {
	if l := g.lenderOf(t); l != nil && !l.use(g.cfg.Name) {
		l.awaitHeartbeat(ctx)
	}
}

// ReportHit tells the owner of a key that its copy was served. Otherwise the owner would evict the
// very keys that are used most.
func (g *Group) ReportHit(t Tag, key string) {
	if l := g.lenderOf(t); l != nil {
		l.noteHit(g.hash, key)
	}
}

func (g *Group) lenderOf(t Tag) *lender {
	if loan := g.loans.Load().byNumber[t.loan()]; loan != nil {
		return loan.lender
	}
	return nil
}

// drop applies a revocation.
func (g *Group) drop(from *lender, revoked *pb.Key) {
	if revoked.All {
		g.endLoan(from)
		return
	}
	key := string(revoked.Key)
	if held, served := g.cfg.Keys.DropCopy(g.cfg.Keys.Hash(key), key); held {
		g.NoteDropped(key, served)
	}
}
