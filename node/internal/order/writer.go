package order

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// firstPause and longestPause bound the time before a request is sent again. It doubles.
	firstPause   = 2 * time.Millisecond
	longestPause = 100 * time.Millisecond

	// firstValidity is for how long a request is valid, besides the time for its value. A writer
	// that gets no answer waits that long before it gives up, so it must be short. It doubles
	// whenever a request has expired on its way.
	firstValidity = 2 * time.Second

	// validityPerByte allows for a network that carries 1 MB a second.
	validityPerByte = time.Microsecond

	// oldFor is how long a member that has not understood an Order gets none. With a static list,
	// nothing else tells that it was upgraded.
	oldFor = 10 * time.Second
)

// write is one call of Group.Write.
type write struct {
	hash     uint64
	key      string
	change   *transport.Change
	until    time.Time     // no request is valid after this
	validity time.Duration // of the next request
	begun    *attempt      // that WriteAll has sent, and that must be ended first; mostly nil
	waited   slow.Wait     // for owners
}

func (g *Group) newWrite(key string, c *transport.Change, now time.Time, patience time.Duration) write {
	transfer := time.Duration(len(c.Data)) * validityPerByte
	return write{
		hash: g.cfg.Store.Hash(key), key: key, change: c, until: now.Add(patience + transfer), validity: firstValidity + transfer,
		waited: g.cfg.Slow.Begin(),
	}
}

// blame counts the time since the last call for an owner, whose attempt has ended with err.
func (w *write) blame(owner Member, item Item, err error) {
	if !w.waited.Lap() {
		return
	}
	refused, isRefusal := errors.AsType[*Refusal](err)
	switch _, isSilence := errors.AsType[noAnswer](err); {
	case isSilence || owner.LeftOut || err != nil && !isRefusal && item.Version == 0:
		w.waited.Blame(owner.Name, slow.SilentOwner)
	case isRefusal && refused.mayPass():
		w.waited.Blame(owner.Name, slow.RefusingOwner)
	default:
		w.waited.Blame(owner.Name, slow.Owner)
	}
}

// attempt is the requests of a write that have the same ID. They all go to one process.
type attempt struct {
	owner   Member
	request transport.Request
	change  transport.Change // of request
	reply   transport.Response
	expires time.Time
	first   *transport.Call  // the outcome of the first request, if WriteAll has sent that
	borrow  nearcache.Borrow // nil unless a reply may still lend the value
}

// begin makes a an attempt at an owner whose clock has an offset. The caller must end it.
func (g *Group) begin(ctx context.Context, a *attempt, owner Member, w *write, offset uint64) {
	now := time.Now()
	a.owner, a.change, a.expires = owner, *w.change, w.expiry(ctx, now)
	a.change.ID, a.change.Expires, a.change.Repeated = NewID(), g.cfg.Node.clock.at(a.expires)+offset, false
	a.request = transport.Request{
		Op: transport.Order, Group: g.cfg.Name, Key: w.key, Change: &a.change, Peer: true, Once: true, MaxReply: transport.MaxValueBytes,
		At: now,
	}
	leavesData := !Op(w.change.Op).Removes() || g.cfg.Generator != nil
	writing := nearcache.Writing{Owner: owner.Name, OwnerBoot: owner.Boot, Hash: w.hash, LeavesData: leavesData}
	a.borrow = g.cfg.Copies.Return(writing, &a.request)
}

// end calls a.borrow, unless that was done. It reports whether this member has a copy from reply.
func (a *attempt) end(reply *transport.Response) (borrowed bool) {
	borrow := a.borrow
	a.borrow = nil
	return borrow != nil && borrow(reply)
}

// Write has the owner of a key make a change, and returns the item as it is then. It asks again
// while members refuse for the moment, for up to patience.
//
// If the error is a *Refusal, the change was not made. If it is an *UnreachableError and the item
// has a Version, the change was made, but not all members were told. If the item has none, the
// change was made once or never.
func (g *Group) Write(ctx context.Context, key string, c *transport.Change, patience time.Duration) (Item, error) {
	w := g.newWrite(key, c, time.Now(), patience)
	return g.run(ctx, &w)
}

func (g *Group) run(ctx context.Context, w *write) (Item, error) {
	defer w.waited.End()
	for wait := firstPause; ; wait = min(2*wait, longestPause) {
		owner, item, err := g.askNext(ctx, w)
		w.blame(owner, item, err)
		if err != nil && g.takesPlaceOf(owner, w, err) {
			item, err = g.applyAndSpread(ctx, newJob(w.hash, w.key, w.change))
		}
		refused, ok := errors.AsType[*Refusal](err)
		if !ok || !refused.mayPass() {
			return item, err
		}
		task.Sleep(ctx, wait)
		if g.hasGivenUp(ctx, w) {
			return Item{}, unanswered(ctx, owner, fmt.Errorf("nobody orders the writes of the key: %s", refused.Text))
		}
	}
}

// askNext ends the attempt that has begun, or makes a new one.
func (g *Group) askNext(ctx context.Context, w *write) (owner Member, item Item, err error) {
	if a := w.begun; a != nil {
		w.begun = nil
		item, err = g.exchange(ctx, w, a)
		return a.owner, item, err
	}
	if owner, err = g.cfg.Cluster.Owner(w.hash); err == nil {
		item, err = g.ask(ctx, owner, w)
	}
	return owner, item, err
}

// takesPlaceOf reports whether the writer itself orders a write that an owner has refused with err.
// It does so for a Set or Remove on a static list. The owner is dead or has another list, and no
// wait would change that. Gets go to the next owner, so that one must have the write.
func (g *Group) takesPlaceOf(owner Member, w *write, err error) bool {
	refused, ok := errors.AsType[*Refusal](err)
	if !ok || refused.Code != NotOwner || owner.Do == nil || !Op(w.change.Op).IsPlain() || !g.cfg.Cluster.IsStatic() {
		return false
	}
	now, _ := g.cfg.Cluster.Owner(w.hash) // another one if it has turned out to lack the group
	return now.Name == owner.Name
}

func (g *Group) hasGivenUp(ctx context.Context, w *write) bool {
	return isOver(ctx) || g.cfg.Context.Err() != nil || time.Now().After(w.until)
}

// unanswered returns the error of a write that an owner has not answered.
func unanswered(ctx context.Context, owner Member, cause error) *UnreachableError {
	err := &UnreachableError{Err: cause}
	if owner.Do != nil {
		err.Members = []string{owner.Name}
	}
	if isOver(ctx) {
		err.Err = fmt.Errorf("%w: %v", cmp.Or(ctx.Err(), context.DeadlineExceeded), cause) //nolint:errorlint // the cause is only text
	}
	return err
}

// ask asks an owner once, under a new ID.
func (g *Group) ask(ctx context.Context, owner Member, w *write) (Item, error) {
	if owner.Do == nil {
		return g.orderOwn(ctx, w)
	}
	if owner.LeftOut {
		return Item{}, &Refusal{NotNow, owner.Name + " was away, and has not answered since"}
	}
	known, err := g.meet(ctx, owner)
	switch {
	case err != nil:
		return Item{}, err
	case known.offset == 0:
		return g.cfg.WriteAtOld(ctx, owner, w.key, w.change)
	}
	a := new(attempt)
	g.begin(ctx, a, owner, w, known.offset)
	return g.exchange(ctx, w, a)
}

// conclude ends an attempt, and returns the outcome that the owner's answer stands for.
func (g *Group) conclude(a *attempt, w *write, resp *transport.Response) (Item, error) {
	defer a.end(nil)
	switch _, err := g.learn(a.owner, resp); {
	case err != nil:
		return Item{}, err
	case resp.Clock == 0: // it was rolled back
		return Item{}, &Refusal{NotNow, resp.Text}
	case resp.Code == Expired:
		w.validity = min(2*w.validity, maxValidity/2)
	}
	item, err := Outcome(w.change, resp)
	if item.Version != 0 {
		resp.Value = item.Data
		g.cfg.Wrote(w.hash, w.key, item.Version, a.end(resp))
	}
	return item, err
}

// meet returns what is known of an owner: its clock, or that it is of an earlier release. If
// neither is known, it asks.
func (g *Group) meet(ctx context.Context, owner Member) (ownerState, error) {
	if known := g.cfg.Node.owners.get(owner); known.offset != 0 || time.Now().Before(known.oldUntil) {
		return known, nil
	}
	resp, err := owner.Do(ctx, &transport.Request{Op: transport.Order, Group: g.cfg.Name, Change: &transport.Change{Op: uint8(AskClock)}, Peer: true})
	if err != nil {
		return ownerState{}, NoAnswer(owner, err)
	}
	return g.learn(owner, &resp)
}

// NoAnswer returns the refusal of a write that has not been sent, because the owner does not
// answer.
func NoAnswer(owner Member, err error) error {
	return noAnswer{&Refusal{NotOwner, fmt.Sprintf("%s does not answer: %v", owner.Name, err)}}
}

// noAnswer is a refusal that is not the owner's own.
type noAnswer struct{ error }

func (e noAnswer) Unwrap() error { return e.error }

// learn notes what a reply tells of an owner. It fails if the owner has refused the request before
// it has read the change.
func (g *Group) learn(owner Member, resp *transport.Response) (known ownerState, err error) {
	switch {
	case resp.Clock != 0:
		known.offset = resp.Clock - g.cfg.Node.clock.now()
	case resp.Code == transport.BadRequest:
		known.oldUntil = time.Now().Add(oldFor)
	case resp.Code == transport.TooLarge:
		return known, &Refusal{resp.Code, resp.Text}
	case resp.Code == transport.Overloaded:
		return known, &Refusal{NotNow, resp.Text}
	case resp.Code == transport.Internal: // it may have panicked at any point
		return known, &UnreachableError{Members: []string{owner.Name}, Err: errors.New(resp.Text)}
	default:
		return known, &Refusal{NotOwner, owner.Name + ": " + resp.Text}
	}
	g.cfg.Node.owners.put(owner, known)
	return known, nil
}

// exchange sends a request until the owner answers it. Without an answer, the owner may have made
// the change, so the request goes to no other member. Then exchange fails with a *Refusal only if
// the request was never sent.
func (g *Group) exchange(ctx context.Context, w *write, a *attempt) (Item, error) {
	defer a.end(nil)
	c := &a.change
	for wait := firstPause; ; wait = min(2*wait, longestPause) {
		var err error
		switch a.reply, err = a.send(ctx); {
		case err == nil && (a.reply.Clock != 0 || !c.Repeated):
			return g.conclude(a, w, &a.reply)
		case err == nil: // it has not looked for the ID
			err = errors.New(a.reply.Text)
		case !c.Repeated && errors.Is(err, transport.ErrNotSent):
			return Item{}, NoAnswer(a.owner, err)
		}
		c.Repeated, a.request.At = true, time.Time{}
		task.Sleep(ctx, wait)
		if g.hasGivenUp(ctx, w) || isGone(err, time.Now().After(a.expires), g.cfg.Cluster.IsStatic()) {
			missed := unanswered(ctx, a.owner, err)
			if Op(c.Op).Removes() && time.Now().Before(a.expires) {
				missed.Err = &OpenRequest{missed.Err, a, g.cfg.Slow}
			}
			return Item{}, missed
		}
	}
}

// OpenRequest is in the error of a removal whose request the owner may still apply.
type OpenRequest struct {
	error
	attempt *attempt
	slow    *slow.Watch
}

// OpenRequestOf returns the OpenRequest in an error of Write, or nil.
func OpenRequestOf(err error) *OpenRequest {
	open, _ := errors.AsType[*OpenRequest](err)
	return open
}

// Unwrap returns why the writer has given up.
func (r *OpenRequest) Unwrap() error { return r.error }

// Settle returns once the request cannot take effect any more, or ctx has ended. It repeats the
// request, because the owner keeps the first answer for its ID. It must be called once at most.
func (r *OpenRequest) Settle(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, r.attempt.expires)
	defer cancel()
	defer r.slow.Waited(r.attempt.owner.Name, slow.SilentOwner, r.slow.Now())
	for ; !isOver(ctx); task.Sleep(ctx, longestPause) {
		if resp, err := r.attempt.send(ctx); err == nil && resp.Clock != 0 || errors.Is(err, syscall.ECONNREFUSED) {
			return
		}
	}
}

// OwnerOf returns the name of a key's owner, which is empty for this member. It returns false if
// there will be none.
func (g *Group) OwnerOf(key string) (name string, ok bool) {
	owner, err := g.cfg.Cluster.Owner(g.cfg.Store.Hash(key))
	return owner.Name, err == nil
}

func (a *attempt) send(ctx context.Context) (transport.Response, error) {
	if first := a.first; first != nil {
		a.first = nil
		return first.Response, first.Err
	}
	return a.owner.Do(ctx, &a.request)
}

// expiry returns when a request expires that is sent now. That is before the writer gives up.
func (w *write) expiry(ctx context.Context, now time.Time) time.Time {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = w.until
	}
	return slices.MinFunc([]time.Time{now.Add(w.validity), w.until, deadline}, time.Time.Compare)
}

// isGone reports whether it is of no use to repeat a request that has failed with err. A member
// that was replaced may still be alive. It could apply the request until that has expired.
func isGone(err error, expired, static bool) bool {
	replaced := errors.Is(err, transport.ErrClosed) || static
	return errors.Is(err, syscall.ECONNREFUSED) || replaced && expired
}

// NewID returns the ID for a request. It is never 0.
func NewID() uint64 { return 1 + rand.Uint64N(1<<64-1) }
