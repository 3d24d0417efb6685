package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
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
// fails with errors.ErrUnsupported as long as the cluster has members of commit dce5e7b, which
// would lose the flags. An *UnreachableError means that not every member got the update, or that
// the owner has not told the outcome. In the first case, the update was made, and the Item is
// returned with the error. In the second case, the Item is empty, and the update was made once or
// never. In a group with an origin, a Delete without a CAS number goes on then, like Remove.
func (g *Group) Update(ctx context.Context, key string, u Update) (Item, error) {
	c, err := u.changeFor(g, key)
	if err != nil {
		return Item{}, err
	}
	item, err := g.write(ctx, key, c, g.loadTimeout())
	return itemAfter(item), g.writeError(err)
}

// changeFor checks an update of a key, and returns it with the group's TTL.
func (u *Update) changeFor(g *Group, key string) (*transport.Change, error) {
	switch err := cmp.Or(g.checkWrite(key, u.Data), g.closed()); {
	case err != nil:
		return nil, err
	case !order.Op(u.Op).IsUpdate():
		return nil, fmt.Errorf("update: no such operation: %d", u.Op)
	case u.TTL < 0:
		return nil, fmt.Errorf("update: the TTL is %v: want no negative duration", u.TTL)
	}
	c := u.change()
	c.TTL = g.expiry.Life(u.TTL)
	return c, nil
}

// KeyUpdate is one update of UpdateMany, and its outcome.
type KeyUpdate struct {
	Key string
	Update

	// UpdateMany sets these to what Update returns.
	Item Item
	Err  error
}

// UpdateMany makes many updates at a time, and returns when all have ended. It is faster than a
// goroutine for each. It is no transaction: each update takes effect and fails by itself, and those
// of one key do so in any order.
func (g *Group) UpdateMany(ctx context.Context, updates []KeyUpdate) {
	all := make([]order.One, len(updates))
	for i := range updates {
		all[i].Key = updates[i].Key
		all[i].Change, all[i].Err = updates[i].changeFor(g, updates[i].Key)
	}
	g.writeAll(ctx, all, g.loadTimeout())
	for i, one := range all {
		updates[i].Item, updates[i].Err = itemAfter(one.Item), g.writeError(one.Err)
	}
}

// itemAfter returns the Item that an update has left.
func itemAfter(made order.Item) Item {
	return Item{Data: made.Data, Flags: made.Flags, TTL: made.TTL, CAS: made.CAS()}
}
