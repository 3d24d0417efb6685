package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
)

// UpdateOp is the operation of an [Update].
type UpdateOp uint8

// The operations of an [Update]. If the key is missing, they fail with [ErrNotFound], except for
// Put, Add, and Increment or Decrement with Create. With a CAS number, all of them require the key
// to exist.
const (
	Put       UpdateOp = iota + 1 // stores Data
	Add                           // stores Data; fails with ErrExists if the key exists
	Replace                       // stores Data only if the key exists
	Append                        // appends Data to the value
	Prepend                       // prepends Data to the value
	Increment                     // adds Delta to a number, wrapping around on overflow
	Decrement                     // subtracts Delta from a number, stopping at 0
	Touch                         // changes the TTL, and keeps the CAS number
	Delete                        // deletes the key on every member
)

// Update describes an atomic operation on one key, for [Group.Update]. As in memcached, counters
// are unsigned 64-bit integers stored as decimal text.
type Update struct {
	Op    UpdateOp
	Data  []byte        // for Put, Add, Replace, Append and Prepend
	Flags uint32        // for Put, Add and Replace
	TTL   time.Duration // for Put, Add, Replace, Touch and a new counter; 0: the group's TTL

	// CAS makes the update a compare-and-swap: it fails with ErrConflict unless the key's Item.CAS
	// has this value. If zero, there is no comparison.
	CAS uint64

	Delta   uint64 // for Increment and Decrement
	Create  bool   // Increment and Decrement store Initial if the key is missing
	Initial uint64
}

// change converts the update for package message.
func (u *Update) change() message.Change {
	return message.Change{
		Op: message.Op(u.Op), Data: u.Data, Flags: u.Flags, TTL: u.TTL, CAS: u.CAS, Delta: u.Delta, Create: u.Create, Initial: u.Initial,
	}
}

// Update atomically modifies a key, and returns the resulting [Item], which is empty after a
// Delete. It operates on the cached value and never queries the origin, so a key that no member
// holds is missing. It waits up to [GroupConfig.LoadTimeout] for an owner to accept the update.
//
// The key's owner serializes updates with the key's other writes. Once Update has returned nil, no
// member serves the previous value, as after [Group.Set]. Without replicas, the value is lost if
// its owner crashes or is excluded, so an Add may succeed twice, and a counter may start over.
//
// Update fails with [ErrExists], [ErrConflict], [ErrNotNumber], [ErrNotFound], [ErrTooLarge] or
// [ErrClosed].
//
// An [*UnreachableError] has one of two meanings. If the update was applied but did not reach every
// member, the Item is returned with the error. If the owner did not report the outcome, the Item is
// empty, and the update was applied at most once. In a group with an origin, a Delete without a CAS
// number is then retried in the background, like [Group.Remove]. Where [Group.Get] would fail with
// an UnreachableError, an update that depends on the old value waits for up to LoadTimeout, and
// then fails with one too.
//
// All operations except Touch and Delete store a value, so two rules of [Group.Set] apply to them.
// In a group with an origin, a failure invalidates the key, unless it is ErrExists, ErrConflict,
// ErrNotNumber or ErrNotFound. With the context of a [Loader], they fail and have no effect, except
// for Increment and Decrement in a group without an origin.
func (g *Group) Update(ctx context.Context, key string, u Update) (Item, error) {
	c, err := u.changeFor(ctx, g, key)
	if err != nil {
		return Item{}, err
	}
	item, err := g.update(ctx, key, &c)
	return g.updatedForCaller(item, u.Data), err
}

// update applies a valid update. A Delete is a removal also if the key is missing: values that were
// built from the key may outlast it.
func (g *Group) update(ctx context.Context, key string, c *message.Change) (Item, error) {
	var before error
	if c.Op.Removes() {
		before = g.beforeRemoval(ctx, []string{key}, false)
	}
	item, err := g.write(ctx, key, c, g.loadTimeout())
	return itemAfter(item), cmp.Or(before, err)
}

// changeFor checks an update of a key like Group.prepare, and returns it with the group's TTL.
func (u *Update) changeFor(ctx context.Context, g *Group, key string) (message.Change, error) {
	c := u.change()
	if !c.Op.IsUpdate() {
		return c, fmt.Errorf("update: unknown operation %d", u.Op)
	}
	err := g.prepare(ctx, key, &c)
	return c, cmp.Or(err, g.closed())
}

// KeyUpdate is one update for [Group.UpdateMany], with its result.
type KeyUpdate struct {
	Key string
	Update

	// UpdateMany sets Item and Err to what Group.Update would return.
	Item Item
	Err  error
}

// UpdateMany applies a batch of updates, and returns when all have finished. It is faster than
// calling [Group.Update] from one goroutine per key. It is not a transaction: each update succeeds
// or fails independently, and updates of the same key are applied in any order. The updates for one
// owner share a request. If ctx ends while one of them waits, the outcome of all may be unknown.
func (g *Group) UpdateMany(ctx context.Context, updates []KeyUpdate) {
	writes := make([]order.One, 0, len(updates))
	valid := make([]*KeyUpdate, 0, len(updates)) // one for each write
	var deleted []string
	for i := range updates {
		u := &updates[i]
		c, err := u.changeFor(ctx, g, u.Key)
		u.Item = Item{}
		u.Err = err
		if err == nil {
			writes = append(writes, order.One{Key: u.Key, Change: c})
			valid = append(valid, u)
		}
		if err == nil && u.Op == Delete && g.options.BeforeRemoval != nil {
			deleted = append(deleted, u.Key)
		}
	}
	before := g.beforeRemoval(ctx, deleted, false)
	g.writeAll(ctx, writes, g.loadTimeout())
	for i, u := range valid {
		result := &writes[i].Result
		u.Item = g.updatedForCaller(itemAfter(result.Item), u.Data)
		u.Err = g.writeError(result.Err)
		if u.Op == Delete {
			u.Err = cmp.Or(before, u.Err)
		}
	}
}

// itemAfter returns the Item that an update has left.
func itemAfter(made message.Item) Item {
	return Item{Data: made.Data, Flags: made.Flags, TTL: made.TTL, CAS: made.CAS()}
}
