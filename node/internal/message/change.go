package message

import (
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// Op is the operation of a Change. Its numbers are part of the protocol.
type Op uint8

// The update operations. See Update in package node for their meanings.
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

// Outdate is a client's report that its write of a key has failed. It is a Remove in a group with
// an origin, and has no effect in others.
const Outdate Op = 25

// Only members send these.
const (
	Set    Op = 16 // Put without flags
	Remove Op = 17 // Delete that succeeds for a missing key too
	Batch  Op = 26 // the Data have writes of other keys: see Write.AppendTo

	// These codes are not writes, but share the Op field on the wire. No release sends 19.
	opHold             Op = 18
	opClock            Op = 20
	opQuestion         Op = 21
	opLease            Op = 22
	opHandoffBatch     Op = 23
	opLoad             Op = 24
	opPropagationBatch Op = 27
)

// IsUpdate reports whether op is an update operation, from Put to Delete.
func (op Op) IsUpdate() bool { return op >= Put && op <= Delete }

// IsPlain reports whether op is Set or Remove.
func (op Op) IsPlain() bool { return op == Set || op == Remove }

// ReplacesData reports whether the data of a Change are the key's whole new value.
func (op Op) ReplacesData() bool { return op == Set || op == Put || op == Add || op == Replace }

// Counts reports whether op is Increment or Decrement.
func (op Op) Counts() bool { return op == Increment || op == Decrement }

// Stores reports whether op gives the key a new value.
func (op Op) Stores() bool { return op.ReplacesData() || op == Append || op == Prepend || op.Counts() }

// Removes reports whether op leaves the key without a value.
func (op Op) Removes() bool { return op == Remove || op == Delete }

// HasShortReply reports whether the reply to op never has a long value, so that it fits in a Batch.
func (op Op) HasShortReply() bool { return op.ReplacesData() || op.Removes() || op.Counts() }

// Change is what a write does to a key. For the fields, see Update in package node.
type Change struct {
	Op      Op
	Create  bool
	Flags   uint32
	TTL     time.Duration
	CAS     uint64
	Delta   uint64
	Initial uint64
	Data    []byte
}

// IsInvalidation reports whether a change removes its key unconditionally.
func (c *Change) IsInvalidation() bool { return c.Op.Removes() && c.CAS == 0 }

func readChange(c *transport.Change) Change {
	return Change{
		Op: Op(c.Op), Create: c.Create, Flags: c.Flags, TTL: c.TTL, CAS: c.CAS, Delta: c.Delta, Initial: c.Initial, Data: c.Data,
	}
}

// Encode returns the wire form of the change, for the request with the given ID.
func (c *Change) Encode(id uint64) transport.Change {
	return transport.Change{
		ID: id, Op: uint8(c.Op), Create: c.Create, Flags: c.Flags, TTL: c.TTL, CAS: c.CAS, Delta: c.Delta, Initial: c.Initial,
		Data: c.Data,
	}
}

// NewID returns a random ID for a request. It is never 0.
func NewID() uint64 { return 1 + rand.Uint64N(1<<64-1) }

// Item is a key's value and metadata. After an invalidation, only its Version is set.
type Item struct {
	Data    []byte
	Flags   uint32
	Touched uint32        // by how much Touches have raised the Version
	TTL     time.Duration // 0: it does not expire
	Version uint64        // orders it against all other writes of the key
}

// CAS returns the version that the item had before it was touched.
func (i *Item) CAS() uint64 { return i.Version - uint64(i.Touched) }

func (i *Item) encodeItem(resp *transport.Response) {
	resp.Value = i.Data
	resp.Flags = i.Flags
	resp.Touched = i.Touched
	resp.TTL = i.TTL
	resp.Version = i.Version
}

func (i *Item) decodeItem(resp *transport.Response) {
	i.Data = resp.Value
	i.Flags = resp.Flags
	i.Touched = resp.Touched
	i.TTL = resp.TTL
	i.Version = resp.Version
}

// Result is the outcome of a Change.
//
//	Err                Item       the change
//	nil                the new    was applied, and has reached all members that need it
//	*UnreachableError  the new    was applied, but has not reached some of them
//	*UnreachableError  zero       was applied at most once
//	*Refusal           zero       was not applied
type Result struct {
	Item
	Err error
}

// ForReply returns r without its Data if op replaces the value, since the sender has that data.
func (r Result) ForReply(op Op) Result {
	if op.ReplacesData() {
		r.Data = nil
	}
	return r
}

// Encode returns the wire form of r. Call ForReply first. An *UnreachableError is encoded as the
// text of its cause, followed by one line for each member's name.
func (r *Result) Encode() (resp transport.Response) {
	r.encodeItem(&resp)
	if r.Err == nil {
		return resp
	}
	resp.Code, resp.Text = transport.Unreachable, r.Err.Error()
	if missed, ok := errors.AsType[*UnreachableError](r.Err); ok {
		cause := strings.ReplaceAll(missed.Err.Error(), "\n", " ")
		resp.Text = strings.Join(append([]string{cause}, missed.Members...), "\n")
	} else if refused, ok := errors.AsType[*Refusal](r.Err); ok {
		resp.Code, resp.Text = refused.Code, refused.Text
	}
	return resp
}

// DecodeResult returns the Result in the reply to a change.
func DecodeResult(c *Change, resp *transport.Response) (r Result) {
	switch resp.Code {
	case transport.OK:
	case transport.Unreachable:
		lines := strings.Split(resp.Text, "\n")
		r.Err = &UnreachableError{Members: lines[1:], Err: ErrorOfText(lines[0])}
	case transport.Internal: // the member may have panicked at any point
		return Result{Err: &UnreachableError{Err: errors.New(resp.Text)}}
	default:
		return Result{Err: &Refusal{Code: resp.Code, Text: resp.Text}}
	}
	r.decodeItem(resp)
	if c.Op.ReplacesData() && r.Version != 0 {
		r.Data = c.Data
	}
	return r
}

// Update is a Change from a client. Unlike a Write, it does not expire.
type Update struct {
	Change
	Key   string
	ID    uint64 // the same in each repetition
	Stamp uint64 // time of the first send, as a version; 0 from a client
}

// ReadUpdate returns the Update in a request.
func ReadUpdate(r *transport.Request) Update {
	return Update{Change: readChange(r.Change), Key: r.Key, ID: r.Change.ID, Stamp: r.Sent}
}
