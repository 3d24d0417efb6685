package message

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// A batch is the data of one request about many keys, or of its reply. It is a sequence of records.
// A record has all its fields in a fixed order: a number as a varint, and bytes after their length.

// MaxBatchBytes is the size of a batch that still fits in a small frame, and so can be posted.
const MaxBatchBytes = 30 << 10

// RecordBytes is more than a record takes besides its key, its data and its Life.
const RecordBytes = 80

// ErrMalformedBatch refuses a batch that cannot be parsed.
var ErrMalformedBatch = &Refusal{Code: transport.BadRequest, Text: "malformed batch"}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendBytes[T string | []byte](b []byte, field T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// fields reads the fields of a batch. After a malformed one, the rest is empty.
type fields struct {
	rest []byte
	err  error
}

func (f *fields) number() uint64 {
	n, length := binary.Uvarint(f.rest)
	if length <= 0 {
		*f = fields{err: ErrMalformedBatch}
		return 0
	}
	f.rest = f.rest[length:]
	return n
}

func (f *fields) duration() time.Duration { return time.Duration(f.number()) }

// bytes returns a part of the batch, or nil if the field is empty.
func (f *fields) bytes() (field []byte) {
	switch n := f.number(); {
	case n > uint64(len(f.rest)):
		*f = fields{err: ErrMalformedBatch}
	case n > 0:
		field, f.rest = f.rest[:n:n], f.rest[n:]
	}
	return field
}

// AppendTo adds a Write to the data of a Batch. The Batch has the ID, the expiry and the sender.
func (m *Write) AppendTo(batch []byte) []byte {
	var create uint64
	if m.Create {
		create = 1
	}
	batch = appendNumbers(batch, uint64(m.Op), create, uint64(m.Flags), uint64(m.TTL), m.CAS, m.Delta, m.Initial)
	batch = appendNumbers(batch, m.Asked, uint64(m.Wants))
	return appendBytes(appendBytes(batch, m.Key), m.Data)
}

// EachWrite calls do for each Write of a Batch, up to a malformed one. It reuses the pointer.
func (m *Write) EachWrite(do func(*Write)) {
	w := Write{Borrow: Borrow{From: m.From}}
	for f := (fields{rest: m.Data}); len(f.rest) > 0; {
		w.Op, w.Create, w.Flags, w.TTL = Op(f.number()), f.number() != 0, uint32(f.number()), f.duration()
		w.CAS, w.Delta, w.Initial = f.number(), f.number(), f.number()
		w.Asked, w.Wants = f.number(), KeyBits(f.number())
		w.Key, w.Data = string(f.bytes()), f.bytes()
		if f.err == nil {
			do(&w)
		}
	}
}

// AppendTo adds the reply to one Write to the data of the reply to its Batch.
func (m *WriteReply) AppendTo(batch []byte) []byte {
	resp := m.Result.Encode()
	batch = appendNumbers(batch, uint64(resp.Code), m.Version, uint64(m.Flags), uint64(m.TTL), m.Receipt)
	return appendBytes(appendBytes(batch, resp.Text), m.Data)
}

// CutReply removes the reply to the next Write, whose change is c, from the reply to a Batch. If
// the Batch has failed as a whole, so has each Write.
func (m *WriteReply) CutReply(c *Change) WriteReply {
	if m.Err != nil {
		return WriteReply{Result: Result{Err: m.Err}}
	}
	f := fields{rest: m.Data}
	var resp transport.Response
	resp.Code = transport.Code(f.number())
	resp.Version = min(f.number(), m.Version) // only that was checked for clock skew
	resp.Flags, resp.TTL, resp.Loan = uint32(f.number()), f.duration(), f.number()
	resp.Text, resp.Value = string(f.bytes()), f.bytes()
	m.Data = f.rest
	if f.err != nil {
		return WriteReply{Result: Result{Err: &UnreachableError{Err: ErrorOfText(f.err.Error())}}}
	}
	return WriteReply{Result: DecodeResult(c, &resp), Receipt: resp.Loan}
}

// AppendTo adds a Propagation of one key to a batch. The batch has the View and the Check.
func (m *Propagation) AppendTo(batch []byte) []byte {
	batch = appendNumbers(batch, uint64(m.Action), m.Version, uint64(m.TTL), uint64(m.Flags), uint64(m.Touched))
	return appendBytes(appendBytes(appendBytes(batch, m.Life), m.Key), m.Data)
}

// ServeBatch calls serve for each record of a batch of Propagations or Handoffs, and returns the
// reply, which has a code for each. serve must not keep the pointer.
func ServeBatch(r *transport.Request, serve func(*Propagation) transport.Code) transport.Response {
	var codes []byte
	m := Propagation{View: r.View, Check: ReadCheck(r)}
	for f := (fields{rest: Payload(r)}); len(f.rest) > 0; {
		m.Action = Action(f.number())
		m.Entry = Entry{Version: f.number()}
		m.TTL, m.Flags, m.Touched = f.duration(), uint32(f.number()), uint32(f.number())
		m.Life, m.Key, m.Data = string(f.bytes()), string(f.bytes()), f.bytes()
		if f.err != nil {
			return Ack{Err: f.err}.Encode()
		}
		code := transport.BadRequest
		if m.Version != 0 && m.TTL >= 0 && m.Action.IsOfOneKey() { // version 0 would be a new write
			code = serve(&m)
		}
		codes = append(codes, byte(code))
	}
	return transport.Response{Value: codes}
}

// Entries is a batch from Propagation.AppendTo.
type Entries struct {
	View    uint64 // as in Propagation
	Expires uint64 // the Check.Expires of the entry that was checked first
	Data    []byte
}

func (m Entries) request(op Op, group string) *transport.Request {
	change := &transport.Change{Op: uint8(op), Data: m.Data, Expires: m.Expires}
	return &transport.Request{Op: transport.Order, Group: group, Peer: true, View: m.View, Change: change}
}

// HandOff sends the entries as Handoffs, and returns the code for each.
func (m Entries) HandOff(ctx context.Context, to *peers.Peer, group string) (codes []byte, err error) {
	resp, err := to.Do(ctx, m.request(opHandoffBatch, group))
	return valueOf(&resp, err)
}

// Post sends the entries as Propagations, like peers.Peer.Post. done gets the code for each.
func (m Entries) Post(to *peers.Peer, group string, timeout time.Duration, done func(codes []byte, ok bool)) bool {
	r := m.request(opPropagationBatch, group)
	r.At = time.Now()
	r.Until = r.At.Add(timeout)
	return to.Post(group, r, done)
}
