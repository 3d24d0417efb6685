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
}

// Write has the owner of a key make a change, and returns the item as it is then. It asks again
// while members refuse for the moment, for up to patience.
//
// If the error is a *Refusal, the change was not made. If it is an *UnreachableError and the item
// has a Version, the change was made, but not all members were told. If the item has none, the
// change was made once or never.
func (g *Group) Write(ctx context.Context, key string, c *transport.Change, patience time.Duration) (Item, error) {
	transfer := time.Duration(len(c.Data)) * validityPerByte
	w := write{g.cfg.Hash(key), key, c, time.Now().Add(patience + transfer), firstValidity + transfer}
	for wait := firstPause; ; wait = min(2*wait, longestPause) {
		owner, err := g.cfg.Cluster.Owner(w.hash)
		if err != nil {
			return Item{}, err
		}
		item, err := g.ask(ctx, owner, &w)
		if err != nil && g.takesPlaceOf(owner, &w, err) {
			item, err = g.applyAndSpread(ctx, &job{hash: w.hash, key: key, change: c, end: func() {}})
		}
		refused, ok := errors.AsType[*Refusal](err)
		if !ok || !refused.mayPass() {
			return item, err
		}
		if pause(ctx, wait); g.hasGivenUp(ctx, &w) {
			return Item{}, unanswered(ctx, owner, fmt.Errorf("nobody orders the writes of the key: %s", refused.Text))
		}
	}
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
func unanswered(ctx context.Context, owner Member, cause error) error {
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
		return g.order(ctx, &job{hash: w.hash, key: w.key, change: w.change, until: w.until})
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
	resp, err := g.exchange(ctx, owner, w, known.offset)
	if err == nil {
		_, err = g.learn(owner, &resp)
	}
	switch {
	case err != nil:
		return Item{}, err
	case resp.Clock == 0: // it was rolled back
		return Item{}, &Refusal{NotNow, resp.Text}
	case resp.Code == Expired:
		w.validity = min(2*w.validity, maxValidity/2)
	}
	item, err := Outcome(w.change, &resp)
	if item.Version != 0 {
		g.cfg.Wrote(w.hash, w.key, item.Version)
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
	return &Refusal{NotOwner, fmt.Sprintf("%s does not answer: %v", owner.Name, err)}
}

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
// the change, so the request goes to no other member. exchange fails with a *Refusal only if the
// request was never sent.
func (g *Group) exchange(ctx context.Context, owner Member, w *write, offset uint64) (transport.Response, error) {
	expires, c := w.expiry(ctx), *w.change
	c.ID, c.Expires, c.Repeated = NewID(), g.cfg.Node.clock.at(expires)+offset, false
	r := transport.Request{Op: transport.Order, Group: g.cfg.Name, Key: w.key, Change: &c, Peer: true, Once: true, MaxReply: g.cfg.MaxValueBytes}
	for wait := firstPause; ; wait = min(2*wait, longestPause) {
		resp, err := owner.Do(ctx, &r)
		switch {
		case err == nil && (resp.Clock != 0 || !c.Repeated):
			return resp, nil
		case err == nil: // it has not looked for the ID
			err = errors.New(resp.Text)
		case !c.Repeated && errors.Is(err, transport.ErrNotSent):
			return resp, NoAnswer(owner, err)
		}
		c.Repeated = true
		if pause(ctx, wait); g.hasGivenUp(ctx, w) || isGone(err, time.Now().After(expires), g.cfg.Cluster.IsStatic()) {
			return resp, unanswered(ctx, owner, err)
		}
	}
}

// expiry returns when a request expires that is sent now. That is before the writer gives up.
func (w *write) expiry(ctx context.Context) time.Time {
	ends := []time.Time{time.Now().Add(w.validity), w.until}
	if deadline, ok := ctx.Deadline(); ok {
		ends = append(ends, deadline)
	}
	return slices.MinFunc(ends, time.Time.Compare)
}

// isGone reports whether it is of no use to repeat a request that has failed with err. A member
// that was replaced may still be alive. It could apply the request until that has expired.
func isGone(err error, expired, static bool) bool {
	replaced := errors.Is(err, transport.ErrClosed) || static
	return errors.Is(err, syscall.ECONNREFUSED) || replaced && expired
}

// NewID returns the ID for a request. It is never 0.
func NewID() uint64 { return 1 + rand.Uint64N(1<<64-1) }
