package wire

import (
	"errors"
	"strings"
	"time"
)

// Prefix is the path prefix of the protocol.
const Prefix = "/_gocache/"

// ViewGroup is the reserved group of the requests by which members agree on views and renew leases.
const ViewGroup = "\x00view"

// IsUrgent reports whether a member's request is for ViewGroup. A relayed one has a prefix.
func (r *Request) IsUrgent() bool { return r.Peer && strings.HasSuffix(r.Group, ViewGroup) }

// Op is the operation that a Request asks for.
type Op uint8

// The operations.
const (
	Get          Op = iota // read the value of a key
	Set                    // store a value under a key
	Remove                 // forget a key
	Purge                  // forget all keys of a group
	GetMany                // read the values of many keys of a group
	RemovePrefix           // forget all keys of a group that begin with Key
	Update                 // change a key, depending on what the cache holds of it
	Order                  // a member asks another one to order a write, or to help with that
	numOps                 // frames use this number too: see opSetStale
)

// IsKnown reports whether the operation exists.
func (op Op) IsKnown() bool { return op < numOps }

// HasChange reports whether a request for the operation carries a Change.
func (op Op) HasChange() bool { return op == Update || op == Order }

// ErrNoOp means that Op is none of the operations.
var ErrNoOp = errors.New("unknown operation")

// Request is a request to one member. Op decides which fields count.
type Request struct {
	Op         Op
	Group, Key string

	// Keys are the keys of a GetMany, from 1 to MaxKeys.
	Keys []string

	// Items is memory for the Items of the reply to a GetMany. Do allocates them if it is nil or
	// too small.
	Items []Response

	// EncodedItems leaves the items of the reply to a GetMany encoded in its Value. The caller
	// decodes them with Response.NextItem, and needs memory for only one. It is not sent.
	EncodedItems bool

	// Value and TTL are for Set. If TTL is 0, the value gets the group's TTL.
	Value []byte
	TTL   time.Duration

	// Flags are those of the value in a member's Set. Clients set them with an Update.
	Flags uint32

	// Touched is Response.Touched for the value in a member's Set.
	Touched uint32

	// Life is all that is known of the value in a member's Set, such as for how long it may be
	// served after its TTL. This package only passes it on, if it has at most 64 bytes.
	Life string

	// Change is what an Update or an Order does. If nil, it reads the key. A member's Set may have
	// one with only Expires.
	Change *Change

	// Once keeps a Client from sending the request again if its connection ends. If the request
	// cannot have reached the member, the error wraps ErrNotSent. Once is not sent.
	Once bool

	// Rare says that no further request to the member is expected soon. A connection that has
	// carried only such requests is closed after one idle second, instead of five minutes. Rare is
	// not sent.
	Rare bool

	// EncryptedOnly makes a Client fail, whatever its settings, rather than send the request over a
	// connection that is not encrypted. It is not sent.
	EncryptedOnly bool

	// Peer says that the sender is a member. The receiver then answers the request itself, unless
	// it is asked to relay it.
	Peer bool

	// Groupcache says that the sender runs golang/groupcache. It may wait for a Get of this member
	// at the same time. So the receiver must not ask a server of groupcache in turn.
	Groupcache bool

	// CachedOnly asks for what the member holds already. It is for a Get and a GetMany. The code
	// for a key that the member does not hold is NotCached. In a member's Set, it marks a handoff.
	CachedOnly bool

	// Stale says in a member's Set that only Life tells how long the value lives. In a member's Get
	// with CachedOnly, it asks for Response.Life, and accepts a value after its TTL.
	Stale bool

	// Version orders what members tell each other about a key. Clients send 0.
	//
	// A Set with a Version is refused as Superseded if the member knows a version of the key that
	// is as new or newer. A Get with a Version asks for a newer value, which may have to be loaded.
	Version uint64

	// Sent is a reading of the sender's clock. In a write of a key with a Version, it asks for the
	// version of a newer write, if the receiver knows one. In a Purge or RemovePrefix, it names the
	// hold that ends. In a Get, GetMany or Order, it tells the time.
	Sent uint64

	// View is the tag of the sender's view, in any request of a member. This package only passes it
	// on. Clients send 0.
	View uint64

	// Sender is the ID of the member that sends the request, or 0. In a Get or GetMany, it asks the
	// receiver to answer only as the key's owner. In an Order, it says that the member keeps no copy
	// of the key that it has asked for before Sent. Clients send 0.
	Sender uint64

	// Wants says of which keys the sender of a Get, GetMany or Order wants to borrow a copy. It is a
	// set of 64 bits, and the members pick a key's bit by its hash. Clients send 0.
	Wants uint64

	// Nested says that a load of the member that sends a Get or GetMany waits for the answer.
	Nested bool

	// Hint is advice for the load that a member's Get or GetMany causes. This package only passes
	// it on.
	Hint uint8

	// Waited is for how long the caller of a member's Get or GetMany had waited when the request
	// was sent. It is rounded down to microseconds.
	Waited time.Duration

	// Part says that a Get needs only some bytes of the value. The reply may have the whole value
	// all the same: see Response.Whole. Only members send it. A Server also sets it for a client's
	// Range or HEAD. A Handler may ignore it.
	Part *Part

	// Trace is the traceparent of W3C Trace Context for a Get or GetMany. If empty, there is none.
	// It is not sent if it is longer than 128 bytes or not printable ASCII. A Handler gets it
	// through ServerConfig.RequestContext.
	Trace string

	// MaxReply is the longest value that a Client accepts, in bytes. For a GetMany it counts all
	// values together. If zero, it is 64 MiB. It is not sent, but a Server may set it for
	// ServeCached.
	MaxReply int

	// At is the time of the request. A Server sets it to the time at which the request arrived. A
	// caller of Do that has just read the clock may set it, to save another reading. If zero, it is
	// now.
	At time.Time

	// Until is the deadline for Do, and is sent to the member. If zero, ctx's deadline counts. Do
	// also ends when ctx is done.
	Until time.Time
}

// IsWrite reports whether a request changes what members hold.
func (r *Request) IsWrite() bool {
	return r.Op == Set || r.Op == Remove || r.Op == Purge || r.Op == RemovePrefix || r.Op.HasChange()
}

// Response is the reply to a Request.
type Response struct {
	Code Code

	// Hit tells a client that the member it asked held the value.
	Hit bool

	// NoStore says that the origin forbids to keep the value.
	NoStore bool

	// Private tells a member that the value is for one of its callers only. Clients are not told.
	Private bool

	// Text says what went wrong, for people. It is empty if Code is OK. More than 4 KiB are cut
	// off.
	Text string

	// Value and TTL are the result of a Get or an Update. If TTL is 0, the value does not expire. A
	// TTL is rounded up to milliseconds.
	Value []byte
	TTL   time.Duration

	// Life is Request.Life for the value, in the reply to a Get with Stale.
	Life string

	// Whole is nil unless Value is only the Part that the Request has asked for.
	Whole *Whole

	// Flags are those of the value.
	Flags uint32

	// Touched is by how much changes of the value's TTL have raised its Version. Its CAS number is
	// the Version without that. Clients get 0.
	Touched uint32

	// Version is that of the value, or the one that was issued for a write. Clients get 0, except
	// for an Update.
	Version uint64

	// Clock is the reading of the member's own clock in the reply to an Order: see Change.Expires.
	// It is 0 if the request was refused before the Handler got it.
	Clock uint64

	// Loan says whether the value is lent, and whether the lease is renewed. This package only
	// passes it on, and small numbers take fewer bytes. It is in the reply to a Get or an Order,
	// and in each item of a GetMany, with any Code. Clients get 0.
	Loan uint64

	// Waited is for how long after the request's arrival the answer was known to be current. It is
	// in the replies to a Get or GetMany, and is rounded down to microseconds. Clients get 0.
	Waited time.Duration

	// LoadAge says that the member has just loaded the value, and when that load began: less than
	// LoadAge before the request's arrival. MinLoadAge means that it began after the arrival, and 0
	// that the time is unknown. It is in the same replies as Waited, and is rounded up to
	// microseconds.
	LoadAge time.Duration

	// Causes tells a member which of a program's own errors the origin has failed with. This
	// package only passes it on, in the same replies as Waited. It is printable ASCII. More than
	// MaxCauses bytes are cut off.
	Causes string

	// Source tells a client where the value came from, such as "local" or "peer". Members do not
	// get it.
	Source string

	// Items are the replies to a GetMany, one for each key and in the same order. If the values
	// exceed 16 MiB, some are Omitted.
	Items []Response
}

// MinLoadAge is the Response.LoadAge of a load that began after the request had arrived.
const MinLoadAge = time.Microsecond

// ErrNotSent means that a request with Once cannot have reached the member.
var ErrNotSent = errors.New("request was not sent")

// NotSent returns err for a request that has not reached the member.
func (r *Request) NotSent(err error) error {
	if !r.Once {
		return err
	}
	return notSentError{err}
}

// notSentError wraps ErrNotSent and a cause. It has the text of the cause.
type notSentError struct{ error }

func (e notSentError) Unwrap() []error { return []error{ErrNotSent, e.error} }

// Refusal returns the Response for a request that never reaches the Handler.
func Refusal(c Code, err error) *Response { return &Response{Code: c, Text: err.Error()} }
