package message

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// Borrow asks the owner of some keys for copies: see package nearcache. It is part of a Get or a
// Write. In a cluster that lends no copies, it is zero.
type Borrow struct {
	From  uint64  // the sender's process
	Asked uint64  // a version that the sender has issued for this request
	Wants KeyBits // the keys of which the sender wants a copy
}

// KeyBits is a set of key hashes in 64 bits. It may contain keys that were never added.
type KeyBits uint64

// BitOf returns the set with one key.
func BitOf(hash uint64) KeyBits { return 1 << (hash % 64) }

// Has reports whether the set may contain a key.
func (b KeyBits) Has(hash uint64) bool { return b&BitOf(hash) != 0 }

func readBorrow(r *transport.Request) Borrow {
	return Borrow{From: r.Sender, Asked: r.Sent, Wants: KeyBits(r.Wants)}
}

func (b Borrow) encode(r *transport.Request) {
	r.Sender = b.From
	r.Sent = b.Asked
	r.Wants = uint64(b.Wants)
}

// Get asks a member for the values of one or more keys. The member loads those that it lacks.
type Get struct {
	Borrow

	At        time.Time     // local time of sending or arrival; zero means now
	Waited    time.Duration // for how long the caller had waited before At
	NewerThan uint64        // the sender cannot use values up to this version
	Nested    bool          // a load on the sender is waiting for the reply
	Hint      uint8         // for the Loader: see keystate.WithHint

	// WantsLease offers to load the keys that the owner lacks: see package loadlease.
	WantsLease bool

	// Volunteers says that the caller waits with a function: see keystate.WithVolunteer.
	Volunteers bool
}

// The bits in the Flags of a Get.
const (
	wantsLease = 1 << iota
	volunteers
)

// IsForOwner reports whether only the key's owner may answer. Others reply with StatusNotOwner.
func (m *Get) IsForOwner() bool { return m.From != 0 }

// ReadGet returns the Get in a request.
func ReadGet(r *transport.Request) Get {
	return Get{
		Borrow: readBorrow(r), At: r.At, Waited: r.Waited, NewerThan: r.Version, Nested: r.Nested, Hint: r.Hint,
		WantsLease: r.Flags&wantsLease != 0, Volunteers: r.Flags&volunteers != 0,
	}
}

// Route says where a Get goes, and for how long its sender waits.
type Route struct {
	To       *peers.Peer
	Group    string
	Deadline time.Time
	Trace    string // the traceparent, if any

	// Insist sends the Get even if the peer's circuit breaker is open.
	Insist bool
}

// encode fills in a zero request, except for its operation and keys.
func (m *Get) encode(route *Route, r *transport.Request) {
	r.Peer = true
	r.MaxReply = transport.MaxValueBytes
	r.Group = route.Group
	r.Until = route.Deadline
	r.Trace = route.Trace
	r.At = m.At
	r.Waited = m.Waited.Truncate(time.Millisecond) // so that most requests omit the field
	r.Version = m.NewerThan
	r.Nested = m.Nested
	r.Hint = m.Hint
	if m.WantsLease {
		r.Flags |= wantsLease
	}
	if m.Volunteers {
		r.Flags |= volunteers
	}
	m.Borrow.encode(r)
}

func (route *Route) exchange(ctx context.Context, r *transport.Request, resp *transport.Response) error {
	if route.Insist {
		return route.To.DoInto(ctx, r, resp)
	}
	return route.To.AskInto(ctx, r, resp)
}

// Send requests one key from route.To, and fills in reply. A failed request has StatusNoReply.
func (m *Get) Send(ctx context.Context, route *Route, key string, reply *GetReply) {
	r := transport.Request{Op: transport.Get, Key: key}
	m.encode(route, &r)
	var resp transport.Response
	err := route.exchange(ctx, &r, &resp)
	reply.decode(&resp, err)
}

// SendPart gets a part of a key's value. whole is nil if the reply has the whole value instead, as
// it does for small values and from a peer that cannot send parts.
func (m *Get) SendPart(
	ctx context.Context, route *Route, key string, part *transport.Part, reply *GetReply,
) (whole *transport.Whole) {
	r := transport.Request{Op: transport.Get, Key: key, Part: part}
	m.encode(route, &r)
	var resp transport.Response
	err := route.exchange(ctx, &r, &resp)
	if err == nil && resp.Lacks(part) {
		*reply = GetReply{Status: StatusDeclined}
		return nil
	}
	reply.decode(&resp, err)
	return resp.Whole
}

// SendHedged is like Send, but also peeks at replica if the owner is slow. It uses the replica's
// value if that arrives first, and isCurrent returns true for its version.
func (m *Get) SendHedged(
	ctx context.Context, route *Route, key string, replica *peers.Peer, isCurrent func(version uint64) bool, reply *GetReply,
) {
	r := transport.Request{Op: transport.Get, Key: key}
	m.encode(route, &r)
	resp, err := route.To.AskHedged(ctx, r, func(ctx context.Context) (transport.Response, bool) {
		peek := peers.PeekRequest(r.Group, r.Key, r.MaxReply)
		peek.Until = r.Until
		held, err := replica.Ask(ctx, peek)
		isOutdated := r.Version > 0 && held.Version <= r.Version
		return held, err == nil && held.Code == transport.OK && !isOutdated && isCurrent(held.Version)
	})
	reply.decode(&resp, err)
}

// SendMany gets up to transport.MaxKeys keys with one request.
func (m *Get) SendMany(ctx context.Context, route *Route, keys []string, replies *GetReplies) {
	r := transport.Request{Op: transport.GetMany, Keys: keys, EncodedItems: true}
	m.encode(route, &r)
	replies.from = route.To
	replies.Status = StatusNoReply
	if route.exchange(ctx, &r, &replies.encoded) == nil {
		replies.Status = statusOf(&replies.encoded)
	}
}

// GetReplies are the replies for the keys of a SendMany. They are decoded one at a time.
type GetReplies struct {
	Status Status // of the whole request; per-key replies exist only with StatusFound

	from    *peers.Peer
	encoded transport.Response
	item    transport.Response
}

// Next decodes the reply for the next key. It returns false if that is missing or malformed.
func (all *GetReplies) Next(reply *GetReply) bool {
	if all.Status != StatusFound || all.encoded.NextItem(&all.item) != nil {
		return false
	}
	all.from.Observe(&all.item)
	reply.decode(&all.item, nil)
	return true
}

// Status says how a Get has ended for one key.
type Status uint8

// The statuses. Those up to StatusFailed are final: another member would answer no better.
const (
	StatusFound    Status = iota
	StatusAbsent          // the origin does not have the key
	StatusNoOrigin        // the member does not have the key, and has no Loader
	StatusFailed          // the load has failed, or was not admitted
	StatusNotOwner        // the Get was for the owner, and the receiver's ring has another one
	StatusDeclined        // the member cannot serve the Get, for example because it is closing
	StatusNoReply         // the request has failed
)

// IsFinal reports whether the reply ends the Get, unless it is outdated.
func (s Status) IsFinal() bool { return s <= StatusFailed }

// noOriginText distinguishes StatusNoOrigin from StatusAbsent, which have the same code.
const noOriginText = "no origin"

func statusOf(resp *transport.Response) Status {
	switch resp.Code {
	case transport.OK:
		return StatusFound
	case transport.NotFound:
		if resp.Text == noOriginText {
			return StatusNoOrigin
		}
		return StatusAbsent
	case transport.TooLarge, transport.Origin, transport.Timeout, transport.Overloaded:
		return StatusFailed
	case transport.NotCached:
		return StatusNotOwner
	default:
		return StatusDeclined
	}
}

// GetReply is the reply to a Get for one key.
type GetReply struct {
	Status Status

	// From is the source of the answer on the replying member. The sender of the Get decodes it as
	// FromPeer, FromPeerLoad or FromStale.
	From keystate.Source

	NoStore, Private bool // see keystate.Answer

	Item // an absent key may have a Version too

	// Receipt is not 0 if the value is lent: see nearcache.Receipt.
	Receipt uint64

	// CurrentFor is for how long after the Get's arrival the answer was known to be current.
	CurrentFor time.Duration

	// LoadAge is transport.Response.LoadAge.
	LoadAge time.Duration

	// Declined is nil unless the Status is StatusFailed, StatusNotOwner or StatusDeclined.
	Declined *Declined
}

// Declined says why a GetReply has no answer.
type Declined struct {
	Failure
}

// Decline returns the reply for a Get that has failed.
func Decline(f Failure) GetReply {
	resp := f.Response()
	return GetReply{Status: statusOf(&resp), Declined: &Declined{Failure: f}}
}

// DeclineAsNotOwner returns the reply of a member that does not own the key.
func DeclineAsNotOwner(member string) GetReply {
	f := Failure{Code: transport.NotCached, Text: member + " does not own the key"}
	return GetReply{Status: StatusNotOwner, Declined: &Declined{Failure: f}}
}

// Encode writes the reply to resp, which must be zero.
func (m *GetReply) Encode(resp *transport.Response) {
	resp.Waited = m.CurrentFor
	resp.LoadAge = m.LoadAge
	switch m.Status {
	case StatusFound:
		m.encodeItem(resp)
		resp.Hit = m.From == keystate.FromLocal || m.From == keystate.FromCopy
		resp.NoStore = m.NoStore
		resp.Private = m.Private
		resp.Loan = m.Receipt
	case StatusAbsent:
		resp.Code, resp.Text = transport.NotFound, "not found"
	case StatusNoOrigin:
		resp.Code, resp.Text = transport.NotFound, noOriginText
	default:
		resp.Code = m.Declined.Code
		resp.Text = m.Declined.Text
		resp.Causes = m.Declined.Causes
		return
	}
	resp.Version = m.Version
	resp.Source = m.From.String()
}

func (m *GetReply) decode(resp *transport.Response, err error) {
	if err != nil {
		*m = GetReply{Status: StatusNoReply}
		return
	}
	m.Status = statusOf(resp)
	m.From = sourceOf(resp)
	m.NoStore = resp.NoStore
	m.Private = resp.Private
	m.decodeItem(resp)
	m.Receipt = resp.Loan
	m.CurrentFor = resp.Waited
	m.LoadAge = resp.LoadAge
	m.Declined = nil
	if m.Status >= StatusFailed {
		m.Declined = &Declined{Failure: FailureOf(resp)}
	}
}

// sourceOf returns whether the peer served a hit, a newly loaded value or a stale value. Source is
// empty on the wire for a hit.
func sourceOf(resp *transport.Response) keystate.Source {
	switch resp.Source {
	case "":
		return keystate.FromPeer
	case keystate.FromOrigin.String():
		return keystate.FromPeerLoad
	case keystate.FromStale.String():
		return keystate.FromStale
	}
	return keystate.FromPeer
}

// Answer copies the value and metadata of a StatusFound reply into a, which must be zero.
func (m *GetReply) Answer(a *keystate.Answer) {
	a.Data = keystate.Share(m.Data)
	a.TTL = m.TTL
	a.Flags = m.Flags
	a.Touched = m.Touched
	a.Version = m.Version
	a.From = m.From
	a.NoStore = m.NoStore
	a.Private = m.Private
}
