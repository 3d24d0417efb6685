package transport

import (
	"math"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Prefix is the path prefix of the protocol.
const Prefix = wire.Prefix

// MinCutValue is the length in bytes from which a Server sends a member only the Part of a value
// that it has asked for.
const MinCutValue = wire.MinLargeValue

// MaxValueBytes is the length of the longest value that any member may hold. Members ask each other
// with it as Request.MaxReply, because their own limits may differ.
const MaxValueBytes = min(math.MaxInt32, math.MaxInt/2) // sums with it must not overflow

// Limits of a GetMany.
const (
	MaxKeys      = wire.MaxKeys
	MaxManyBytes = wire.MaxManyBytes
)

type (
	// Request is a request to one member. Op decides which fields count.
	Request = wire.Request

	// Response is the reply to a Request.
	Response = wire.Response

	// Part selects some bytes of a value.
	Part = wire.Part

	// Whole describes the value of which a Response has only a Part.
	Whole = wire.Whole

	// Call is one of several requests that are sent together, and its outcome.
	Call = wire.Call

	// Change is what an Update or an Order does.
	Change = wire.Change

	// Op is the operation that a Request asks for.
	Op = wire.Op

	// Code says how a request ended.
	Code = wire.Code
)

// The operations.
const (
	Get     = wire.Get     // read the value of a key
	Set     = wire.Set     // store a value under a key
	Remove  = wire.Remove  // forget a key
	Purge   = wire.Purge   // forget all keys of a group
	GetMany = wire.GetMany // read the values of many keys of a group

	RemovePrefix = wire.RemovePrefix // forget all keys of a group that begin with Key
	Update       = wire.Update       // change a key, depending on what the cache holds of it
	Order        = wire.Order        // a member asks another one to order a write, or to help with that
)

// The codes. Their numbers, names and HTTP statuses are part of the protocol.
const (
	OK           = wire.OK
	NotFound     = wire.NotFound     // the origin does not have the key
	NotCached    = wire.NotCached    // the member does not hold the key, and was told not to load it
	UnknownGroup = wire.UnknownGroup // the member has no such group
	Superseded   = wire.Superseded   // the member knows a version of the key that is as new, or newer
	BadRequest   = wire.BadRequest   // the request breaks the protocol
	TooLarge     = wire.TooLarge     // the key or the value is longer than the group allows
	Unauthorized = wire.Unauthorized // the signature is missing or wrong
	Origin       = wire.Origin       // the origin failed
	Timeout      = wire.Timeout      // the origin took too long, or the request's own deadline passed
	Overloaded   = wire.Overloaded   // too many loads wait already: try again later, but not at another member
	Unreachable  = wire.Unreachable  // the write was carried out here, but not every member could be told
	Unavailable  = wire.Unavailable  // the member is closing
	Internal     = wire.Internal     // a bug
	Omitted      = wire.Omitted      // an item of GetMany: the reply has no room for its value
	Exists       = wire.Exists       // an Update needs the key to be missing, and it is not
	Conflict     = wire.Conflict     // the key was written since the sender of an Update has read it
	NotNumber    = wire.NotNumber    // an Update needs a number, and the value is none
	Unsupported  = wire.Unsupported  // an Update needs what another member does not know
)

type (
	// Handler answers the Requests of a Server.
	Handler = wire.Handler

	// CachedHandler is a Handler that can answer some requests without waiting.
	CachedHandler = wire.CachedHandler

	// CachedManyHandler is a CachedHandler that can answer some keys of a GetMany without waiting.
	CachedManyHandler = wire.CachedManyHandler

	// StoringHandler is a Handler that returns values from a store.
	StoringHandler = wire.StoringHandler

	// OrderHandler is a Handler that answers some Orders of members without a goroutine for each.
	OrderHandler = wire.OrderHandler

	// Replier answers one Order of an OrderHandler.
	Replier = wire.Replier

	// Canceler is the Handler's side of an Order that has not been answered: see [Replier].
	Canceler = wire.Canceler

	// QuickHandler is a Handler that mostly answers some Orders of members without waiting.
	//
	// Deprecated: A Server ignores it. Use OrderHandler.
	QuickHandler = wire.QuickHandler

	// SizedHandler is a Handler that knows roughly how long its values are.
	SizedHandler = wire.SizedHandler

	// StreamHandler is a Handler that writes some replies in plain HTTP itself.
	StreamHandler = wire.StreamHandler

	// QueryHandler is a Handler with groups in which the URL of a key may have a query.
	QueryHandler = wire.QueryHandler

	// KeyLimiter is a Handler that limits the length of keys.
	KeyLimiter = wire.KeyLimiter
)

// ErrClosed is what Do returns after the Client was closed.
var ErrClosed = endpoint.ErrClosed

// ErrNotSent is wrapped by an error of Do if a request with Once cannot have reached the member.
var ErrNotSent = wire.ErrNotSent

// Codes returns every code, in order.
func Codes() []Code { return wire.Codes() }

// AppendEscaped appends s to dst, percent-encoded as the path of a request has it.
func AppendEscaped(dst []byte, s string) []byte { return wire.AppendEscaped(dst, s) }

// ErrQuery is the reason with which a query after a key is refused: see QueryHandler.
var ErrQuery = wire.ErrQuery
