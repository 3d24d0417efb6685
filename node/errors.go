package node

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/order"
)

// These errors are returned by Get, Set, Remove and Purge, possibly wrapped. errors.Is and
// errors.As find them, and the error types of this package, on every node, no matter on which node
// the error occurred. The Loader's own errors are found only on the node that called the Loader.
// Other nodes get their text.
var (
	// ErrNotFound means that the origin does not have the key, or that it was not Set in a group
	// without an origin.
	ErrNotFound = errors.New("not found")

	// ErrClosed means that the node or the group was closed.
	ErrClosed = errors.New("node closed")

	// ErrOverloaded means that as many loads run and wait as GroupConfig.MaxLoads allows. Try again
	// later.
	ErrOverloaded = errors.New("overloaded")

	// ErrTooLarge means that a key or a value is longer than its limit.
	ErrTooLarge = errors.New("too large")
)

// ErrUnchanged is returned by a Loader, possibly wrapped, if the origin still has the value that
// Previous returns. The group keeps that value for the TTL that the Loader returns with the error.
// If Previous has returned false, the load fails.
var ErrUnchanged = errors.New("unchanged")

// OriginError means that the origin failed: the Loader returned an error, panicked, or took longer
// than GroupConfig.LoadTimeout. In the last case, it wraps context.DeadlineExceeded.
type OriginError struct {
	// Err is the Loader's error. On other nodes than the one that called the Loader, it is an error
	// with the same text.
	Err error
}

// Error returns the text of Err after "origin: ".
func (e *OriginError) Error() string { return fmt.Sprintf("origin: %v", e.Err) }

// Unwrap returns Err.
func (e *OriginError) Unwrap() error { return e.Err }

// UnreachableError means that the outcome of a write is unknown, because a member did not answer.
//
// If that was the key's owner, the write was made once or never. Otherwise it was made, but a
// member that holds the key was not told, such as a replica. That one may serve the old value until
// it hears from the owner again. To be sure that the old value is gone, repeat the call.
type UnreachableError struct {
	// Members are the names of the members that did not answer, sorted. It may be empty, as if no
	// member could take the write. A Client finds the names only in the text.
	Members []string

	// Err is the first failure.
	Err error
}

// Error returns a text that names the members.
func (e *UnreachableError) Error() string { return (*order.UnreachableError)(e).Error() }

// Unwrap returns Err.
func (e *UnreachableError) Unwrap() error { return e.Err }
