package order

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/transport"
)

// Op is the Op of a transport.Change. Its numbers are part of the protocol.
type Op uint8

// The updates. Package node explains them.
const (
	Put Op = iota + 1
	Add
	Replace
	Append
	Prepend
	Increment
	Decrement
	Touch
	Delete
)

// These are sent by members only.
const (
	Set      Op = iota + 16 // Put without flags, which members of every release can hold
	Remove                  // Delete that succeeds for a missing key too
	Hold                    // no write: see keystate.Table.Hold
	_                       // no release sends this number
	AskClock                // no write: a writer needs a reading of the owner's clock
	Confirm                 // no write: a question of package tenure

	Lend Op = nearcache.Op // no write: a revocation or a heartbeat
	_    Op = 23           // no write: handoff.BatchOp
)

// IsUpdate reports whether op is one of the updates.
func (op Op) IsUpdate() bool { return op >= Put && op <= Delete }

// IsPlain reports whether op is Set or Remove.
func (op Op) IsPlain() bool { return op == Set || op == Remove }

// replacesData reports whether the data of a change are all that the key has then. Replies leave
// them out.
func (op Op) replacesData() bool { return op == Set || op == Put || op == Add || op == Replace }

// Removes reports whether op leaves the key without a value.
func (op Op) Removes() bool { return op == Remove || op == Delete }

// Item is what a key holds. After a removal, it has nothing but a Version.
type Item struct {
	Data    []byte
	Flags   uint32
	TTL     time.Duration // 0: it does not expire
	Version uint64        // orders it against all other writes of the key
	Touched uint32        // by how much Touches have raised the Version
}

// CAS returns the version that the item had before it was touched.
func (i *Item) CAS() uint64 { return i.Version - uint64(i.Touched) }

// hasCAS reports whether a client may have read a CAS number of the item. Members of earlier
// releases give their clients the Version.
func (i *Item) hasCAS(cas uint64) bool { return cas == i.CAS() || cas == i.Version }

// readsOld reports whether the result of a change depends on what the key holds.
func readsOld(c *transport.Change) bool {
	return !Op(c.Op).IsPlain() && (Op(c.Op) != Put || c.CAS != 0)
}

// These refusals are final: the key is not as the change needs it.
var (
	errExists    = &Refusal{transport.Exists, "the key exists"}
	errConflict  = &Refusal{transport.Conflict, "the key was written since it was read"}
	errNotFound  = &Refusal{transport.NotFound, "not found"}
	errNotNumber = &Refusal{transport.NotNumber, "the value is not a number"}
)

// decide returns what a change makes of an item. found is false if there is none. If the Version of
// the result is 0, it needs a new one.
func decide(c *transport.Change, old Item, found bool) (Item, error) {
	op := Op(c.Op)
	counts := op == Increment || op == Decrement
	switch {
	case found && op == Add:
		return Item{}, errExists
	case found && c.CAS != 0 && !old.hasCAS(c.CAS):
		return Item{}, errConflict
	case !found && counts && c.Create && c.CAS == 0:
		return Item{Data: strconv.AppendUint(nil, c.Initial, 10), TTL: c.TTL}, nil
	case !found && readsOld(c) && (op != Add || c.CAS != 0):
		return Item{}, errNotFound
	}
	item := Item{Flags: old.Flags, TTL: old.TTL}
	switch {
	case op.replacesData():
		item = Item{Data: c.Data, Flags: c.Flags, TTL: c.TTL}
	case op.Removes():
		item = Item{}
	case op == Append:
		item.Data = slices.Concat(old.Data, c.Data)
	case op == Prepend:
		item.Data = slices.Concat(c.Data, old.Data)
	case op == Touch:
		item = touched(old, c.TTL)
	case counts:
		n, err := strconv.ParseUint(string(bytes.TrimSpace(old.Data)), 10, 64) // memcached pads numbers
		if err != nil {
			return Item{}, errNotNumber
		}
		item.Data = strconv.AppendUint(nil, count(op, n, c.Delta), 10)
	}
	return item, nil
}

// touched returns an item with another TTL and the same CAS number. Its version is the very next
// one. So it replaces the old item everywhere, and never a write that came after the old item.
func touched(old Item, ttl time.Duration) Item {
	item := Item{Data: old.Data, Flags: old.Flags, TTL: ttl}
	next := hlc.NextWrite(old.Version)
	if raised := next - old.CAS(); raised <= math.MaxUint32 {
		item.Version, item.Touched = next, uint32(raised)
	}
	return item
}

// count returns the number that comes after n. An increment wraps around, a decrement stops at 0.
func count(op Op, n, delta uint64) uint64 {
	if op == Increment {
		return n + delta
	}
	return n - min(n, delta)
}
