package node

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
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

// Clone returns a Value with a copy of the Data, which the caller may change and keep.
func (v Value) Clone() Value {
	return Value{Data: bytes.Clone(v.Data), TTL: v.TTL}
}

// String returns the Data as a string.
func (v Value) String() string { return string(v.Data) }

// valueOf returns the Value of an answer.
func valueOf(a *keystate.Answer) Value { return Value{Data: a.Data, TTL: a.TTL} }

// Item is a value with its flags and its CAS number, as memcached's clients know them.
type Item struct {
	Data  []byte        // see Value.Data
	Flags uint32        // of an Update; 0 for a value that was Set or loaded
	TTL   time.Duration // what is left of its life; 0: it does not expire

	// CAS changes with each write of the key, except a Touch. It is never 0, and the same on all
	// members.
	CAS uint64
}

// itemOf returns the Item of an answer.
func itemOf(a keystate.Answer) Item {
	return Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, CAS: a.Version - uint64(a.Touched)}
}

// collector gathers the results of a GetMany or GetItems.
type collector[T any] struct {
	values map[string]T
	errs   []error
}

func (f *collector[T]) add(key string, v T, err error) {
	switch {
	case err == nil:
		f.values[key] = v
	case !errors.Is(err, ErrNotFound):
		f.errs = append(f.errs, &keyError{key, err})
	}
}

// keyError is the error of one key of many.
type keyError struct {
	key string
	err error
}

func (e *keyError) Error() string { return fmt.Sprintf("key %q: %v", e.key, e.err) }
func (e *keyError) Unwrap() error { return e.err }
func (e *keyError) Key() string   { return e.key }

// Source says where the answer to a Get came from.
type Source string

// The sources of an answer.
const (
	SourceLocal  Source = "local"  // this node's store, as the key's owner
	SourceHot    Source = "hot"    // this node's copy of a hot key that a peer owns
	SourcePeer   Source = "peer"   // another node
	SourceOrigin Source = "origin" // the Loader, called by this node
	SourceStale  Source = "stale"  // any node's store, after the value's TTL: see StaleFor and StaleIfError
)

// sources has the Source of each keystate.Source.
var sources = [keystate.NumSources]Source{SourceLocal, SourceHot, SourcePeer, SourceOrigin, SourceStale, SourcePeer}
