package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Members learn of a change of the ring one after the other. Meanwhile, two of them may take
// themselves for the owner of a key, and only one may order its writes. So in each new term of a
// group, a node asks all other members for their rings before it orders a write. All that have the
// group must have the same ring. A member answers only when the writes are over that it began in an
// earlier term. A node that was paused or cut off asks again: the others may have gone on without
// it.
//
// Two members that order the same key at the same time would need different rings. Each would have
// got its ring after the other one had it, which cannot be. They could also disagree on who has the
// group. But the question tells that the asker has it, and the answer whether the other member
// does.

// ringGroup is the group of the request with which members of earlier releases ask for a ring. The
// first release replies that the group is unknown. Users cannot make a group of this name.
const ringGroup = "\x00ring"

const (
	// askRingTimeout bounds a request for a ring.
	askRingTimeout = 500 * time.Millisecond

	// askRingPause is how long after a member has shown another ring it is asked again. The pause
	// doubles, up to longestAskRingPause.
	askRingPause        = 5 * time.Millisecond
	longestAskRingPause = 100 * time.Millisecond

	// agreeWithin is how long a node insists that all members have the same ring. After that, most
	// of those that answer are enough. A member that is dead or cut off must not keep the others
	// from their work, and gossip usually tells of it earlier.
	agreeWithin = 5 * time.Second

	// agreeStaticWithin is how long a Set or Remove waits for an agreement on a static list. Such
	// lists may differ for ever, or name members that are dead.
	agreeStaticWithin = 250 * time.Millisecond
)

// agreement makes sure that each key of a group has one owner at a time. It implements
// order.Cluster.
type agreement struct {
	node    *Node
	group   string
	members *peers.Group

	mu      sync.Mutex         // guards following
	running map[peers.Term]int // the writes that have begun and not ended
	round   *round             // the last one; nil if there was none
	closed  bool               // no write begins any more
}

// round asks the other members for their rings, again and again, until they agree.
type round struct {
	term        peers.Term
	insistUntil time.Time // until then, all must agree
	began       time.Time // the first round of the term
	ended       chan struct{}
	lastWait    time.Time // when a write last began to wait for it; guarded by agreement.mu

	// These are set before ended is closed.
	err          error  // nil if they agree
	gaps         int    // gap.Tracker.Gaps from before they were asked
	all          bool   // all have agreed, and not only most
	firstRelease string // a member of the first release; empty if there is none
}

func (a *agreement) init(n *Node, group string, members *peers.Group) {
	a.node, a.group, a.members = n, group, members
}

var errNobody = &order.UnreachableError{Err: errors.New("nobody keeps the key: all who held it have left")}

// Owner implements order.Cluster.
func (a *agreement) Owner(hash uint64) (order.Member, error) {
	v := a.members.View()
	if p := v.Owner(hash); p != nil {
		return order.Member{Name: p.Name, Boot: p.Boot(), Do: p.Do}, nil
	}
	if a.node.sealed.Load() || v.Ring.Len() == 0 && v.Me.Draining && !v.OffRing {
		return order.Member{}, errNobody
	}
	return order.Member{}, nil
}

// IsStatic implements order.Cluster.
func (a *agreement) IsStatic() bool { return a.node.peers.View().Static }

// IsAlone implements order.Cluster.
func (a *agreement) IsAlone() bool { return a.node.peers.View().IsAlone() }

// Begin implements order.Cluster.
func (a *agreement) Begin(ctx context.Context, hash uint64, op order.Op) (end func(), err error) {
	n := a.node
	n.gap.CheckPause(time.Now())
	v := a.viewFor(ctx, hash)
	switch {
	case !v.Owns(hash) || v.Ring.Len() == 0 || n.handoff.IsLeaving() || n.sealed.Load():
		return nil, &order.Refusal{Code: order.NotOwner, Text: n.name + " does not own it"}
	case n.isJoining() || n.isOffRing():
		return nil, notNow(n.name + " is not known to the others yet")
	case len(v.Others) > 0:
		if err := a.await(ctx, v, op); err != nil {
			return nil, err
		}
	}
	end = a.enter(v.Term())
	if a.isClosed() || a.members.View().Term() != v.Term() { // this node may have told the new ring already
		end()
		return nil, notNow("the ring has changed")
	}
	return end, nil
}

func notNow(why string) error { return &order.Refusal{Code: order.NotNow, Text: why} }

// viewFor returns the view for a write that was sent to this node. If others come before this node
// on the ring, the writer may know that they lack the group. So they are asked.
func (a *agreement) viewFor(ctx context.Context, hash uint64) *peers.View {
	v := a.members.View()
	for owner := v.Owner(hash); owner != nil; owner = v.Owner(hash) {
		a.members.Check(ctx, owner)
		if v = a.members.View(); !v.Lacks(owner) {
			break
		}
	}
	return v
}

// enter counts a write in a term, until end is called.
func (a *agreement) enter(term peers.Term) (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running == nil {
		a.running = make(map[peers.Term]int)
	}
	a.running[term]++
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.running[term]--; a.running[term] == 0 {
			delete(a.running, term)
		}
	}
}

func (a *agreement) isClosed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed
}

// isOver reports whether all writes are over that began before a term. After close, that means all.
func (a *agreement) isOver(now peers.Term) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.running) == 0 || len(a.running) == 1 && a.running[now] > 0 && !a.closed
}

// awaitEarlier waits until isOver is true for the current term, or ctx ends.
func (a *agreement) awaitEarlier(ctx context.Context) {
	for !a.isOver(a.members.View().Term()) && ctx.Err() == nil {
		pause(ctx, askRingPause)
	}
}

// close refuses further writes, and waits for those that run. The next owners may begin as soon as
// this node says that it lacks the group.
func (a *agreement) close(ctx context.Context) {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	a.awaitEarlier(ctx)
}

// await returns nil once the members agree on the ring of a view.
func (a *agreement) await(ctx context.Context, v *peers.View, op order.Op) error {
	r := a.roundFor(v.Term(), op)
	if !isDone(r.ended) {
		var late <-chan time.Time
		if v.Static && op.IsPlain() {
			late = time.After(time.Until(r.began.Add(agreeStaticWithin)))
		}
		select {
		case <-r.ended:
		case <-late:
			return nil
		case <-ctx.Done():
			return notNow("the members do not agree on the ring")
		}
	}
	switch {
	case r.err != nil:
		return notNow(r.err.Error())
	case r.firstRelease != "" && !op.IsPlain():
		return broadcast.ErrFirstRelease(r.firstRelease)
	}
	return nil
}

func isDone(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// roundFor returns the round that is under way in a term, or has led to an agreement that still
// holds. If there is none, it starts one.
func (a *agreement) roundFor(term peers.Term, op order.Op) *round {
	gaps, now := a.node.gap.Gaps(), time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.round
	if last != nil && last.term == term && (!isDone(last.ended) || last.holds(gaps, op)) {
		last.lastWait = now
		return last
	}
	r := &round{term: term, began: now, insistUntil: now.Add(agreeWithin), lastWait: now, ended: make(chan struct{})}
	if last != nil && last.term == term && !last.all { // it has insisted long enough
		r.began, r.insistUntil = last.began, last.insistUntil
	}
	if a.round = r; !a.node.tasks.Go(func() { a.run(r) }) {
		r.err = ErrClosed
		close(r.ended)
	}
	return r
}

// holds reports whether a round that has ended need not be made again. A member of the first
// release may have been upgraded since: on a static list, that changes no ring.
func (r *round) holds(gaps int, op order.Op) bool {
	return r.err == nil && r.gaps == gaps && (r.firstRelease == "" || op.IsPlain())
}

// run asks until the members agree, the term is over, or no write has come for a while.
func (a *agreement) run(r *round) {
	defer close(r.ended)
	for wait := askRingPause; ; wait = min(2*wait, longestAskRingPause) {
		v := a.members.View()
		if v.Term() != r.term {
			r.err = errors.New("the ring has changed")
			return
		}
		r.gaps = a.node.gap.Gaps()
		if a.askAll(v, r); r.err == nil || a.node.ctx.Err() != nil || a.isUnwanted(r) {
			return
		}
		pause(a.node.ctx, wait)
	}
}

func (a *agreement) isUnwanted(r *round) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed || time.Since(r.lastWait) > 2*agreeWithin
}

// askAll asks the other members once, and sets the result of a round.
func (a *agreement) askAll(v *peers.View, r *round) {
	want, answers := fingerprintOf(v.Term()), make([]ringAnswer, len(v.Others))
	task.Each(len(answers), func(i int) { answers[i] = a.ask(v.Others[i], want) })
	same, others := 1, 0
	r.err, r.firstRelease = nil, ""
	for i, answer := range answers {
		switch {
		case answer.firstRelease:
			r.firstRelease = v.Others[i].Name
		case answer.lacks || !answer.answered && v.Lacks(v.Others[i]): // it asks before it orders anything
			continue
		case answer.err == nil:
			same++
		case answer.answered:
			others++
		}
		r.err = cmp.Or(r.err, answer.err)
	}
	if r.all = r.err == nil; same > others && time.Now().After(r.insistUntil) {
		r.err = nil
	}
}

// ringAnswer is a member's answer to the question for its ring. err is nil if it agrees.
type ringAnswer struct {
	answered, lacks, firstRelease bool
	err                           error
}

func (a *agreement) ask(p *peers.Peer, want string) ringAnswer {
	ctx, cancel := context.WithTimeout(a.node.ctx, askRingTimeout)
	defer cancel()
	resp, err := p.Do(ctx, &transport.Request{
		Op: transport.Order, Group: a.group, Key: a.members.View().Me.Name, Peer: true, Change: &transport.Change{Op: uint8(order.AskRing)},
	})
	old := err == nil && resp.Code == transport.BadRequest
	if old {
		resp, err = p.Do(ctx, &transport.Request{Op: transport.Get, Group: ringGroup, Peer: true})
	}
	switch {
	case err != nil:
		return ringAnswer{err: fmt.Errorf("%s does not answer: %w", p.Name, err)}
	case resp.Code == transport.UnknownGroup:
		return ringAnswer{answered: true, lacks: !old, firstRelease: old}
	case resp.Code != transport.OK:
		err = fmt.Errorf("%s: %s", p.Name, resp.Text)
	case string(resp.Value) != want:
		err = fmt.Errorf("%s sees another ring", p.Name)
	}
	return ringAnswer{answered: true, err: err}
}

func fingerprintOf(t peers.Term) string { return strconv.FormatUint(t.Whole.Fingerprint(), 16) }

// tellRing answers another member that asks for this node's ring, for the sake of some groups.
func (n *Node) tellRing(groups ...*Group) transport.Response {
	now := n.peers.View().Term()
	for _, g := range groups {
		if term := g.members.View().Term(); term.Whole != now.Whole || !g.agreement.isOver(term) {
			return transport.Response{Code: transport.Unavailable, Text: "writes from before the change of the ring are under way"}
		}
	}
	return transport.Response{Value: []byte(fingerprintOf(now)), Version: n.clock.NowWrite(), Hit: true}
}
