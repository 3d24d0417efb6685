package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
)

// These errors are returned by Update, possibly wrapped, on every node and by a Client.
var (
	// ErrExists means that an Add found the key.
	ErrExists = errors.New("the key exists")

	// ErrConflict means that the key has another CAS number than the update needs.
	ErrConflict = errors.New("the key was written since it was read")

	// ErrNotNumber means that the value of the key is no number that can be incremented.
	ErrNotNumber = errors.New("the value is not a number")
)

// UpdateOp is what an Update does.
type UpdateOp uint8

// The operations. Except for Put and Add, they fail with ErrNotFound if the key is missing.
const (
	Put       UpdateOp = iota + 1 // stores the Data
	Add                           // stores the Data, and fails with ErrExists if the key is not missing
	Replace                       // stores the Data
	Append                        // puts the Data behind those that are there
	Prepend                       // puts the Data before those that are there
	Increment                     // adds Delta to a number; after the largest one comes 0
	Decrement                     // subtracts Delta from a number, but stops at 0
	Touch                         // changes the TTL, and keeps the CAS number
	Delete                        // makes every member forget the key
)

// Update is a change of one key that depends on what the cache holds of it. Numbers are those of
// memcached: unsigned, with 64 bits, stored as decimal text.
type Update struct {
	Op    UpdateOp
	Data  []byte        // of Put, Add, Replace, Append and Prepend
	Flags uint32        // of Put, Add and Replace
	TTL   time.Duration // of Put, Add, Replace and Touch, and of a number that is created; 0: the group's

	// CAS is the Item.CAS that the key must have. If it has another one, the update fails with
	// ErrConflict. If zero, any will do.
	CAS uint64

	Delta   uint64 // of Increment and Decrement
	Create  bool   // Increment and Decrement store Initial if the key is missing
	Initial uint64
}

// change returns the update as the protocol has it.
func (u *Update) change() *transport.Change {
	return &transport.Change{
		Op: uint8(u.Op), Data: u.Data, Flags: u.Flags, TTL: u.TTL, CAS: u.CAS, Delta: u.Delta, Create: u.Create, Initial: u.Initial,
	}
}

// Update changes a key, depending on what the cache holds of it, and returns the Item as it is
// then. After a Delete, that is empty. Update never asks the origin: a key that no member holds is
// missing. For up to GroupConfig.LoadTimeout, it waits for an owner that takes the update.
//
// The key's owner takes its updates in one order with its other writes. After Update has returned
// nil, no member serves what the key was before, as after Set. A member that has just become the
// owner waits until the one before has ended its writes. That one may also be dead, or cut off from
// the others. Then an Add may succeed twice, and a counter may lose increments.
//
// Update fails with ErrExists, ErrConflict, ErrNotNumber, ErrNotFound, ErrTooLarge or ErrClosed. It
// fails with errors.ErrUnsupported as long as the cluster has members of the first release, which
// would lose the flags. An *UnreachableError means that not every member got the update, or that
// the owner has not told the outcome. In the first case, the update was made, and the Item is
// returned with the error. In the second case, the Item is empty, and the update was made once or
// never.
func (g *Group) Update(ctx context.Context, key string, u Update) (Item, error) {
	switch err := cmp.Or(g.checkKey(key), g.checkValue(Value{Data: u.Data})); {
	case err != nil:
		return Item{}, err
	case !order.Op(u.Op).IsUpdate():
		return Item{}, fmt.Errorf("update: no such operation: %d", u.Op)
	case u.TTL < 0:
		return Item{}, fmt.Errorf("update: the TTL is %v: want no negative duration", u.TTL)
	}
	u.TTL = g.life(u.TTL)
	item, err := g.write(ctx, key, u.change(), g.cfg.LoadTimeout)
	return itemAfter(item), g.writeError(err)
}

// itemAfter returns the Item that an update has left.
func itemAfter(made order.Item) Item {
	return Item{Data: made.Data, Flags: made.Flags, TTL: made.TTL, CAS: made.CAS()}
}

// newest returns the newest of what the members hold of a key that this node owns. It returns false
// if the key is missing.
func (g *Group) newest(ctx context.Context, hash uint64, key string) (order.Item, bool) {
	out, ok := g.find(ctx, hash, key, lru.Owned, nil)
	a := out.Answer
	// The key may still be on its way from the previous owner. In a cluster that lends nothing,
	// this node may have what is left after it had handed the key over itself. That expires soon,
	// and the update must not shorten the life of the key to that.
	if v := g.members.View(); g.isWarming(v) && (!ok || !a.Absent && a.TTL > 0 && a.TTL <= g.cfg.unleasedTTL() && !v.Lends()) && !g.isOnlyHolder(v, hash) {
		peeking, cancel := context.WithTimeout(ctx, lonePeekTimeout)
		defer cancel()
		for _, p := range v.PreviousOwners(hash) {
			if other, held := g.peek(peeking, hash, key, p); held && (!ok || replaces(&other, &a)) {
				a, ok = other, true
			}
		}
		if !ok && g.cfg.Load == nil {
			a, ok = g.peekWidely(ctx, hash, key)
		}
	}
	item := order.Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, Version: a.Version, Touched: a.Touched}
	return item, ok && !a.Absent && a.Version >= g.flights.MinVersion(hash, key)
}

// replaces reports whether an answer is newer than another one, or the same with a longer life.
func replaces(a, other *flight.Answer) bool {
	if a.Version != other.Version {
		return a.Version > other.Version
	}
	return other.TTL != 0 && (a.TTL == 0 || a.TTL > other.TTL)
}

// serveUpdate answers a request for an update, of a client or of a member of an earlier release.
// The update goes on if a client disconnects, so that it can ask for the answer again.
func (g *Group) serveUpdate(ctx context.Context, r transport.Request) transport.Response {
	c := r.Change
	switch {
	case c.Op == 0 && !r.Peer:
		item, err := g.GetItem(ctx, r.Key)
		return g.updated(c, item, err)
	case !order.Op(c.Op).IsUpdate():
		return transport.Response{Code: transport.BadRequest, Text: "no such operation"}
	case c.ID == 0:
		return transport.Response{Code: transport.BadRequest, Text: "the update has no id: give each update a random number that is not 0"}
	}
	if c.TTL = g.life(c.TTL); r.Peer {
		return g.broadcast.ServeOldUpdate(ctx, &r)
	}
	return g.order.ServeUpdate(ctx, &r, func() transport.Response {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.cfg.LoadTimeout)
		defer cancel()
		item, err := g.write(ctx, r.Key, c, g.cfg.LoadTimeout)
		return g.updated(c, itemAfter(item), g.writeError(err))
	})
}

// updated returns the reply to a client's request for an update. There is an item in spite of an
// error if only some members were not told.
func (g *Group) updated(c *transport.Change, item Item, err error) transport.Response {
	resp := order.Reply(c, order.Item{Data: item.Data, Flags: item.Flags, TTL: item.TTL, Version: item.CAS}, nil)
	if err != nil {
		failed := responseTo(err, g.cfg.ExposeErrors)
		resp.Code, resp.Text = failed.Code, failed.Text
	}
	return resp
}

// Update changes a key, like Group.Update.
func (c *Client) Update(ctx context.Context, group, key string, u Update) (Item, error) {
	if u.TTL < 0 { // a request cannot express that
		return Item{}, fmt.Errorf("update: the TTL is %v: want no negative duration", u.TTL)
	}
	change := u.change()
	change.ID = order.NewID()
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key, Change: change, Once: true})
	if err != nil {
		return Item{}, err
	}
	item, err := order.Outcome(change, &resp)
	return itemAfter(item), err
}

// GetItem returns a key's value with its flags and its CAS number. It fails like Get.
func (c *Client) GetItem(ctx context.Context, group, key string) (Item, error) {
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key})
	if err != nil {
		return Item{}, err
	}
	return itemOf(answerOf(&resp)), nil
}
