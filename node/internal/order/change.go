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

// readsOld reports whether the result of a change depends on the key's current item.
func readsOld(c *message.Change) bool {
	return !c.Op.IsPlain() && (c.Op != message.Put || c.CAS != 0)
}

// These refusals are not retried: the key does not meet the change's precondition.
var (
	errExists    = &message.Refusal{Code: transport.Exists, Text: "the key exists"}
	errConflict  = &message.Refusal{Code: transport.Conflict, Text: "the key was modified since it was read"}
	errNotFound  = &message.Refusal{Code: transport.NotFound, Text: "not found"}
	errNotNumber = &message.Refusal{Code: transport.NotNumber, Text: "the value is not a number"}
)

// decide returns the item that results from a change. found is false if there is no old item. If
// the result's Version is 0, a new version is issued when the item is stored.
func decide(c *message.Change, old message.Item, found bool) (message.Item, error) {
	op := c.Op
	counts := op == message.Increment || op == message.Decrement
	switch {
	case found && op == message.Add:
		return message.Item{}, errExists
	case found && c.CAS != 0 && c.CAS != old.CAS():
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

// touched returns old with a new TTL and the same CAS number. Its version directly follows old's,
// so it replaces old on every member, but never a later write.
func touched(old message.Item, ttl time.Duration) message.Item {
	item := message.Item{Data: old.Data, Flags: old.Flags, TTL: ttl}
	next := hlc.NextWrite(old.Version)
	if raised := next - old.CAS(); raised <= math.MaxUint32 {
		item.Version, item.Touched = next, uint32(raised)
	}
	return item
}

// count adds delta to n, or subtracts it. An increment wraps around, a decrement stops at 0.
func count(op message.Op, n, delta uint64) uint64 {
	if op == message.Increment {
		return n + delta
	}
	return n - min(n, delta)
}
