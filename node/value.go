package node

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/redact"
)

// Value is a cached value with its time to live. The zero Value is empty and does not expire.
type Value struct {
	// Data belongs to the caller that has received it. The Data of a value that was found is never
	// nil, even if it is empty. The cache keeps a copy of the Data that is passed to Set or returned
	// by a Loader.
	Data []byte

	// TTL is the remaining time to live. 0 means that the value does not expire. In Set and from a
	// Loader, 0 means the group's TTL. A value that is served stale has a TTL of 1 ms.
	TTL time.Duration
}

// Clone returns a Value with a copy of the Data.
func (v Value) Clone() Value {
	return Value{Data: bytes.Clone(v.Data), TTL: v.TTL}
}

// String returns the Data as a string.
func (v Value) String() string { return string(v.Data) }

// valueOf returns the Value of an answer.
func valueOf(a *keystate.Answer) Value { return Value{Data: a.Data, TTL: a.TTL} }

// Item is a value with memcached-style flags and a CAS (compare-and-swap) number.
type Item struct {
	Data  []byte        // see Value.Data
	Flags uint32        // set by an Update; 0 for a value that was Set or loaded
	TTL   time.Duration // the remaining time to live; 0: it does not expire

	// CAS changes with each write of the key, except Touch. It is never 0, and is the same on all
	// members. Pass it as Update.CAS to compare and swap.
	CAS uint64
}

// itemOf returns the Item of an answer.
func itemOf(a keystate.Answer) Item {
	return Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, CAS: a.Version - uint64(a.Touched)}
}

// collector gathers the results of a GetMany or GetItems.
type collector[T any] struct {
	keys   *redact.Keys // nil in a Client, which does not know the group
	values map[string]T
	errs   []error
}

func (f *collector[T]) add(key string, v T, err error) {
	switch {
	case err == nil:
		f.values[key] = v
	case !errors.Is(err, ErrNotFound):
		f.errs = append(f.errs, &keyError{key, f.shown(key, err), err})
	}
}

// shown returns a key as its error may name it. Only an OriginError proves to a Client that the
// group has an origin.
func (f *collector[T]) shown(key string, err error) string {
	if _, hasOrigin := errors.AsType[*OriginError](err); f.keys == nil && !hasOrigin {
		return redact.Hidden
	}
	return f.keys.ForError(key)
}

// keyError is the error of one key of many.
type keyError struct {
	key, shown string
	err        error
}

func (e *keyError) Error() string { return fmt.Sprintf("key %q: %v", e.shown, e.err) }
func (e *keyError) Unwrap() error { return e.err }
func (e *keyError) Key() string   { return e.key }

// Source says where the result of a Get came from.
type Source string

// The sources of a Get's result.
const (
	SourceLocal  Source = "local"  // this node's memory, as the key's owner
	SourceHot    Source = "hot"    // this node's near cache
	SourcePeer   Source = "peer"   // another member
	SourceOrigin Source = "origin" // the Loader, called by this node
	SourceStale  Source = "stale"  // an expired value from any member: see StaleFor, StaleIfError
)

// sources has the Source of each keystate.Source.
var sources = [keystate.NumSources]Source{SourceLocal, SourceHot, SourcePeer, SourceOrigin, SourceStale, SourcePeer}
