package tenure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// Quorum sends and answers the polls of package quorum, and shows their result. If the member needs
// no quorum, it allows everything. Its methods may be called concurrently.
type Quorum struct {
	node    *Node
	started time.Time

	// These show the state to callers that must take no lock. They change while Node.mu is held.
	size      atomic.Int64  // see SetSize
	servesFor atomic.Int64  // the end of the lease, counted from started; 0 unless it is Serving
	lease     atomic.Uint64 // its number
	actsIn    atomic.Uint64 // the serial of the view if MayAct is true; 0 during an event

	hadLeaseOnRing bool // it was Serving when it was last on the ring; Node.mu guards it
}

func (q *Quorum) init(n *Node) {
	q.node = n
	q.started = n.now()
	q.publishLocked()
}

func (q *Quorum) publishLocked() {
	m, v := q.node.state.quorum, &q.node.state.roster.View
	number, until := m.Lease()
	q.lease.Store(number)
	q.node.shown.SetNoQuorum(m.State() == quorum.Lost)
	if m.State() == quorum.Serving {
		q.servesFor.Store(int64(until.Sub(q.started)))
	} else {
		q.servesFor.Store(0)
	}
	if m.MayAct() {
		q.actsIn.Store(v.Serial)
	}
	if !v.Unreached {
		q.hadLeaseOnRing = m.State() == quorum.Serving
	}
	q.size.Store(int64(m.Size())) // last: a goroutine that sees a quorum must see its lease
}

// SetSize changes how many members make a quorum. With 0 or 1, the member needs none.
func (q *Quorum) SetSize(size int) {
	q.node.update(func(s *state, now time.Time) { s.setMinMembers(size, now) })
}

// Size returns how many members make a quorum.
func (q *Quorum) Size() int { return int(q.size.Load()) }

// send sends a poll to each member.
func (q *Quorum) send(poll *quorum.Poll) {
	request, _ := proto.Marshal(poll.Request) // cannot fail: a LeaseRequest has no strings
	for _, to := range poll.To {
		q.node.cfg.Tasks.Go(func() { q.ask(poll, to, request) })
	}
}

func (q *Quorum) ask(poll *quorum.Poll, to Member, request []byte) {
	n := q.node
	reply, err := q.exchange(to, request)
	// Most replies decide nothing. An event for each would cost time in proportion to the members.
	n.mu.Lock()
	if errors.Is(err, message.ErrOldRelease) {
		n.state.quorum.NoteOld(to.ID)
	}
	mayDecide := n.state.quorum.Tally(poll, to.ID, reply, n.now())
	n.mu.Unlock()
	if mayDecide {
		n.update(func(s *state, now time.Time) { s.decide(poll, now) })
	}
}

func (q *Quorum) exchange(to Member, request []byte) (*pb.LeaseReply, error) {
	ctx, cancel := context.WithTimeout(q.node.cfg.Context, q.node.cfg.Timing.Term)
	defer cancel()
	encoded, err := to.Poll(ctx, request)
	if err != nil {
		return nil, err
	}
	reply := new(pb.LeaseReply)
	if err := proto.Unmarshal(encoded, reply); err != nil {
		return nil, fmt.Errorf("malformed lease reply: %w", err)
	}
	return reply, nil
}

// Answer answers the poll of another member.
func (q *Quorum) Answer(encoded []byte) ([]byte, error) {
	request := new(pb.LeaseRequest)
	if err := proto.Unmarshal(encoded, request); err != nil {
		return nil, fmt.Errorf("malformed lease request: %w", err)
	}
	n := q.node
	n.mu.Lock()
	reply := n.state.quorum.Grantor.Answer(request, n.now())
	n.mu.Unlock()
	return proto.Marshal(reply)
}

// IsRequired reports whether the member needs a quorum.
func (q *Quorum) IsRequired() bool { return q.Size() > 1 }

// ServesFor returns for how long the member may serve its entries, unless its lease is extended.
// It reads the clock, so it is right even at the end of a pause. IsRequired must be true.
func (q *Quorum) ServesFor() time.Duration {
	until := time.Duration(q.servesFor.Load())
	return until - q.node.now().Sub(q.started)
}

// Err returns the *message.UnreachableError for a call that fails for lack of a quorum.
func (q *Quorum) Err() error {
	n := q.node
	n.mu.Lock()
	defer n.mu.Unlock()
	return &message.UnreachableError{Err: q.errLocked()}
}

func (q *Quorum) errLocked() error {
	s := q.node.state
	name, size, known := s.roster.View.Self.Name, s.quorum.Size(), 1+len(s.roster.View.Others)
	switch {
	case s.quorum.BypassesNobody():
		return fmt.Errorf("member %s cannot serve the request yet: it has just reached quorum, and is waiting for other members to confirm", name)
	case s.quorum.HasLease():
		bypassed := slices.Sorted(slices.Values(s.quorum.Bypassed()))
		return fmt.Errorf("member %s cannot serve the request: it cannot reach %s, which may still have a quorum (risk of split brain)", name, strings.Join(bypassed, ", "))
	case known < size:
		return fmt.Errorf("%w: %s requires %d members but sees only %d", message.ErrNoQuorum, name, size, known)
	}
	return fmt.Errorf("%w: %s requires %d members, but this member has recent confirmation from too few of the %d that it knows", message.ErrNoQuorum, name, size, known)
}

// mayAct reports without a lock whether the member has its lease with a number, and bypasses nobody
// in its present view. It may return false although that is so.
func (q *Quorum) mayAct(lease uint64) bool {
	if !q.IsRequired() {
		return true
	}
	serial := q.actsIn.Load()
	return serial != 0 && serial == q.node.cfg.Serial() && q.ServesFor() > 0 && q.lease.Load() == lease
}

// Await returns nil once the member has a lease, and each other member is either sent its writes or
// has none. It waits briefly, or until ctx ends. Call it after a write was forwarded, and before
// that is acknowledged.
//
// It fails instead of waiting for a peer's running writes, because those may wait for the caller.
func (q *Quorum) Await(ctx context.Context) error {
	return q.await(ctx, (*quorum.Machine).BypassesNobody, (*state).bypassesBusyPeer)
}

// AwaitServing is Await for a load or a handoff. It also waits until the others have confirmed a
// new lease, and so for their running writes.
func (q *Quorum) AwaitServing(ctx context.Context) error {
	return q.await(ctx, (*quorum.Machine).MayAct, func(*state) bool { return false })
}

// awaitTerms bounds a wait for the quorum. It allows for a member to be left out, and excluded.
const awaitTerms = roster.SilentTerms + 2

func (q *Quorum) await(ctx context.Context, isReady func(*quorum.Machine) bool, mayDeadlock func(*state) bool) error {
	if q.mayAct(q.lease.Load()) {
		return nil
	}
	n := q.node
	n.update(func(*state, time.Time) {}) // the lease may have ended a moment ago
	ctx, cancel := context.WithTimeout(ctx, awaitTerms*n.Term())
	defer cancel()
	isDone := false
	n.await(ctx, func(s *state) bool {
		isDone = isReady(s.quorum) && s.roster.View.Serial == n.cfg.Serial()
		return isDone || s.quorum.State() == quorum.Lost || mayDeadlock(s)
	})
	if isDone {
		return nil
	}
	return q.Err()
}

// mayHandOffLocked reports whether others may get the member's entries, as far as the quorum is
// concerned. If isDecided is false, the caller should wait for a lease.
//
// An unreached member has no lease. It still hands off the entries that were current when it left
// the ring, if no origin can load them again. For that, it must get the journals of all members
// that may have replaced them since.
func (q *Quorum) mayHandOffLocked(hasOrigin bool) (may, isDecided bool) {
	s := q.node.state
	if !s.quorum.IsRequired() {
		return true, true
	}
	if s.roster.View.Unreached {
		return q.hadLeaseOnRing && !hasOrigin && !s.hasLostPeer(), true
	}
	may = q.ServesFor() > 0
	return may, may || s.isLeavingWithoutQuorum()
}

// isLeavingWithoutQuorum reports whether this member must not wait for a quorum, or for journals
// that it would get only with one.
func (s *state) isLeavingWithoutQuorum() bool {
	v := &s.roster.View
	return s.quorum.State() == quorum.Lost && !v.Self.OnRing && !v.Unreached
}
