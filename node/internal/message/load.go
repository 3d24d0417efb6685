package message

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/internal/protofield"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// The limits of a Load.
const (
	MaxLoadKeys  = 1 << 16
	MaxLoadBytes = 64 << 20

	// maxErrorBytes is where the text of an error is cut off. All keys of a batch may have it.
	maxErrorBytes = 4 << 10
)

// Load asks a member to call its Loader in place of the sender's: see package delegate.
type Load struct {
	From, Group string
	Keys        []string // exactly one, unless Many is set
	Many        bool     // it is a call of LoadMany
	Previous    []byte   // for node.Previous; nil if there is none
	Hint        uint8    // see keystate.WithHint

	Expected     uint8 // an origin.State; the receiver declines if its own is worse
	IsBackground bool  // no caller waits for the load
	IsBroken     bool  // the sender knows that only its own origin fails
}

// LoadReply is the reply to a Load.
type LoadReply struct {
	State   uint8      // the member's origin.State
	IsBusy  bool       // it has no spare slot for a load in the background
	Items   []LoadItem // one for each key; none if the member has declined, or is busy
	Mark    uint64     // an expiry.Mark
	Private bool
}

// LoadItem is what a Loader has returned for one key.
type LoadItem struct {
	Data []byte
	TTL  time.Duration

	Failed       bool   // it has returned an error, which may be that the key is missing
	Text, Causes string // of that error: see Failure
	Unsure       bool   // see origin.Result
}

// The payloads are protobuf messages with these fields.
const (
	loadFrom       = 1<<3 | protofield.Delimited
	loadGroup      = 2<<3 | protofield.Delimited
	loadKey        = 3<<3 | protofield.Delimited // repeated
	loadMany       = 4<<3 | protofield.Varint
	loadPrevious   = 5<<3 | protofield.Delimited // present even if it is empty
	loadHint       = 6<<3 | protofield.Varint
	loadExpected   = 7<<3 | protofield.Varint
	loadBackground = 8<<3 | protofield.Varint
	loadBroken     = 9<<3 | protofield.Varint

	replyState   = 1<<3 | protofield.Varint
	replyBusy    = 2<<3 | protofield.Varint
	replyItem    = 3<<3 | protofield.Delimited // repeated
	replyMark    = 4<<3 | protofield.Fixed64
	replyPrivate = 5<<3 | protofield.Varint

	itemTTL    = 1<<3 | protofield.Varint // int64, in nanoseconds
	itemFailed = 2<<3 | protofield.Varint
	itemText   = 3<<3 | protofield.Delimited
	itemCauses = 4<<3 | protofield.Delimited
	itemUnsure = 5<<3 | protofield.Varint
	itemData   = 6<<3 | protofield.Delimited
)

var errLoadKeys = errors.New("invalid load request from another member: wrong number of keys")

// Send returns the reply of a peer. It may fail with ErrOldRelease.
func (m *Load) Send(ctx context.Context, to *peers.Peer, trace string) (LoadReply, error) {
	resp, err := to.Ask(ctx, &transport.Request{
		Op: transport.Order, Group: LoadGroup, Peer: true, MaxReply: transport.MaxValueBytes, Trace: trace,
		Change: &transport.Change{Op: uint8(opLoad), Data: m.Encode()},
	})
	switch {
	case err != nil:
		return LoadReply{}, err
	case resp.Code == transport.UnknownGroup, resp.Code == transport.BadRequest:
		return LoadReply{}, ErrOldRelease
	case resp.Code != transport.OK:
		return LoadReply{}, unexpected(&resp)
	}
	reply, err := ParseLoadReply(resp.Value)
	if err == nil && len(reply.Items) > 0 && len(reply.Items) != len(m.Keys) {
		return LoadReply{}, errLoadKeys
	}
	return reply, err
}

// Encode returns the payload of the request.
func (m *Load) Encode() []byte {
	b := protofield.AppendBytes(nil, loadFrom, m.From)
	b = protofield.AppendBytes(b, loadGroup, m.Group)
	for _, key := range m.Keys {
		b = append(protofield.AppendVarint(b, loadKey, uint64(len(key))), key...)
	}
	b = protofield.AppendBool(b, loadMany, m.Many)
	if m.Previous != nil {
		b = append(protofield.AppendVarint(b, loadPrevious, uint64(len(m.Previous))), m.Previous...)
	}
	b = protofield.AppendNumber(b, loadHint, uint64(m.Hint))
	b = protofield.AppendNumber(b, loadExpected, uint64(m.Expected))
	b = protofield.AppendBool(b, loadBackground, m.IsBackground)
	return protofield.AppendBool(b, loadBroken, m.IsBroken)
}

// ParseLoad parses the Payload of a request of KindLoad.
func ParseLoad(payload []byte) (Load, error) {
	var m Load
	if err := eachField(payload, m.set); err != nil {
		return Load{}, err
	}
	if len(m.Keys) == 0 || (len(m.Keys) > 1 && !m.Many) {
		return Load{}, errLoadKeys
	}
	return m, nil
}

func (m *Load) set(f *protofield.Field) error {
	switch f.Tag {
	case loadFrom:
		m.From = string(f.Bytes)
	case loadGroup:
		m.Group = string(f.Bytes)
	case loadKey:
		if len(m.Keys) == MaxLoadKeys {
			return errLoadKeys
		}
		m.Keys = append(m.Keys, string(f.Bytes))
	case loadMany:
		m.Many = f.Number != 0
	case loadPrevious:
		m.Previous = append([]byte{}, f.Bytes...) // a Loader may outlast the request
	case loadHint:
		m.Hint = uint8(min(f.Number, math.MaxUint8))
	case loadExpected:
		m.Expected = uint8(min(f.Number, math.MaxUint8))
	case loadBackground:
		m.IsBackground = f.Number != 0
	case loadBroken:
		m.IsBroken = f.Number != 0
	}
	return nil
}

// Encode returns the reply as it is sent.
func (m LoadReply) Encode() transport.Response {
	b := protofield.AppendNumber(nil, replyState, uint64(m.State))
	b = protofield.AppendBool(b, replyBusy, m.IsBusy)
	b = protofield.AppendFixed(b, replyMark, m.Mark)
	b = protofield.AppendBool(b, replyPrivate, m.Private)
	var head []byte
	for i := range m.Items {
		item := &m.Items[i]
		head = item.appendHead(head[:0])
		b = protofield.AppendVarint(b, replyItem, uint64(len(head)+len(item.Data)))
		b = append(append(b, head...), item.Data...)
	}
	return transport.Response{Value: b}
}

// appendHead appends everything before the data, which come last.
func (item *LoadItem) appendHead(b []byte) []byte {
	b = protofield.AppendNumber(b, itemTTL, uint64(item.TTL))
	b = protofield.AppendBool(b, itemFailed, item.Failed)
	b = protofield.AppendBytes(b, itemText, item.Text[:min(len(item.Text), maxErrorBytes)])
	b = protofield.AppendBytes(b, itemCauses, item.Causes)
	b = protofield.AppendBool(b, itemUnsure, item.Unsure)
	return protofield.AppendBytesHead(b, itemData, len(item.Data))
}

// ParseLoadReply parses the value of a reply. The data of the items are parts of it.
func ParseLoadReply(value []byte) (LoadReply, error) {
	var m LoadReply
	err := eachField(value, m.set)
	return m, err
}

func (m *LoadReply) set(f *protofield.Field) error {
	switch f.Tag {
	case replyState:
		m.State = uint8(min(f.Number, math.MaxUint8))
	case replyBusy:
		m.IsBusy = f.Number != 0
	case replyMark:
		m.Mark = f.Number
	case replyPrivate:
		m.Private = f.Number != 0
	case replyItem:
		if len(m.Items) == MaxLoadKeys {
			return errLoadKeys
		}
		m.Items = append(m.Items, LoadItem{})
		return eachField(f.Bytes, m.Items[len(m.Items)-1].set)
	}
	return nil
}

func (item *LoadItem) set(f *protofield.Field) error {
	switch f.Tag {
	case itemTTL:
		item.TTL = time.Duration(f.Number)
	case itemFailed:
		item.Failed = f.Number != 0
	case itemText:
		item.Text = string(f.Bytes)
	case itemCauses:
		item.Causes = string(f.Bytes)
	case itemUnsure:
		item.Unsure = f.Number != 0
	case itemData:
		item.Data = f.Bytes
	}
	return nil
}

func eachField(b []byte, set func(*protofield.Field) error) error {
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return fmt.Errorf("invalid load message from another member: %w", protofield.ErrMalformed)
		}
		if err := set(&f); err != nil {
			return err
		}
		b = rest
	}
	return nil
}
