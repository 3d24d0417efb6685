package node

import (
	"bytes"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// Value is what a group holds for a key. The zero Value is an empty value that does not expire.
type Value struct {
	// Data is shared with the cache and with other callers. Do not change it after you have got it
	// from a group, or returned it from a Loader. Appending is safe, because it copies. The Data of
	// a value that was found is never nil, even if it is empty. It may keep a larger piece of
	// memory in use, so keep a Clone if you keep it for long.
	//
	// A Set that has returned, with or without an error, does not read the Data any more.
	Data []byte

	// TTL is the remaining time to live. 0 means that the value does not expire. In Set and from a
	// Loader, 0 means the group's TTL.
	TTL time.Duration
}

// found returns the Value of data that came from an origin or from another member. Several callers
// may get the data. So it has no spare capacity, to which they would all append. The data of the
// store has none anyway.
func found(data []byte, ttl time.Duration) Value {
	if data == nil {
		data = []byte{}
	}
	return Value{Data: slices.Clip(data), TTL: ttl}
}

// valueOf returns the Value of an answer.
func valueOf(a *flight.Answer) Value { return Value{Data: a.Data, TTL: a.TTL} }

// Clone returns a Value with a copy of the Data, which the caller may change and keep.
func (v Value) Clone() Value {
	return Value{Data: bytes.Clone(v.Data), TTL: v.TTL}
}

// String returns the Data as a string.
func (v Value) String() string { return string(v.Data) }
