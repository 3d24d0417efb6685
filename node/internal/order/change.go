package order

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// hasCAS reports whether a client may have read a CAS number of an item. Members of earlier
// releases give their clients the Version.
func hasCAS(i *message.Item, cas uint64) bool { return cas == i.CAS() || cas == i.Version }

// readsOld reports whether the result of a change depends on what the key holds.
func readsOld(c *message.Change) bool {
	return !c.Op.IsPlain() && (c.Op != message.Put || c.CAS != 0)
}

// These refusals are final: the key is not as the change needs it.
var (
	errExists    = &message.Refusal{Code: transport.Exists, Text: "the key exists"}
	errConflict  = &message.Refusal{Code: transport.Conflict, Text: "the key was modified since it was read"}
	errNotFound  = &message.Refusal{Code: transport.NotFound, Text: "not found"}
	errNotNumber = &message.Refusal{Code: transport.NotNumber, Text: "the value is not a number"}
)

// decide returns the item that results from a change. found is false if there is no old item. If
// the Version of the result is 0, it needs a new one.
func decide(c *message.Change, old message.Item, found bool) (message.Item, error) {
	op := c.Op
	counts := op == message.Increment || op == message.Decrement
	switch {
	case found && op == message.Add:
		return message.Item{}, errExists
	case found && c.CAS != 0 && !hasCAS(&old, c.CAS):
		return message.Item{}, errConflict
	case !found && counts && c.Create && c.CAS == 0:
		return message.Item{Data: strconv.AppendUint(nil, c.Initial, 10), TTL: c.TTL}, nil
	case !found && readsOld(c) && (op != message.Add || c.CAS != 0):
		return message.Item{}, errNotFound
	}
	item := message.Item{Flags: old.Flags, TTL: old.TTL}
	switch {
	case op.ReplacesData():
		item = message.Item{Data: c.Data, Flags: c.Flags, TTL: c.TTL}
	case op.Removes():
		item = message.Item{}
	case op == message.Append:
		item.Data = slices.Concat(old.Data, c.Data)
	case op == message.Prepend:
		item.Data = slices.Concat(c.Data, old.Data)
	case op == message.Touch:
		item = touched(old, c.TTL)
	case counts:
		n, err := strconv.ParseUint(string(bytes.TrimSpace(old.Data)), 10, 64) // memcached pads numbers
		if err != nil {
			return message.Item{}, errNotNumber
		}
		item.Data = strconv.AppendUint(nil, count(op, n, c.Delta), 10)
	}
	return item, nil
}

// touched returns an item with another TTL and the same CAS number. Its version is the very next
// one. So it replaces the old item everywhere, and never a write that came after the old item.
func touched(old message.Item, ttl time.Duration) message.Item {
	item := message.Item{Data: old.Data, Flags: old.Flags, TTL: ttl}
	next := hlc.NextWrite(old.Version)
	if raised := next - old.CAS(); raised <= math.MaxUint32 {
		item.Version, item.Touched = next, uint32(raised)
	}
	return item
}

// count returns the number that comes after n. An increment wraps around, a decrement stops at 0.
func count(op message.Op, n, delta uint64) uint64 {
	if op == message.Increment {
		return n + delta
	}
	return n - min(n, delta)
}
