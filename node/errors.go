package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/transport"
)

// These errors are returned by Get, Set, Remove and Purge, possibly wrapped. errors.Is and
// errors.As find them, and the error types of this package, on every node, no matter on which node
// the error occurred. The Loader's own errors are found only on the node that called the Loader.
// Other nodes get their text.
var (
	// ErrNotFound means that the origin does not have the key, or that it was not Set in a group
	// without an origin.
	ErrNotFound = origin.ErrNotFound

	// ErrClosed means that the node or the group was closed.
	ErrClosed = errors.New("node closed")

	// ErrOverloaded means that as many loads run and wait as GroupConfig.MaxLoads allows. Try again
	// later.
	ErrOverloaded = origin.ErrOverloaded

	// ErrTooLarge means that a key or a value is longer than its limit.
	ErrTooLarge = origin.ErrTooLarge
)

// These errors are returned by Update, possibly wrapped, on every node and by a Client.
var (
	// ErrExists means that an Add found the key.
	ErrExists = errors.New("the key exists")

	// ErrConflict means that the key has another CAS number than the update needs.
	ErrConflict = errors.New("the key was written since it was read")

	// ErrNotNumber means that the value of the key is no number that can be incremented.
	ErrNotNumber = errors.New("the value is not a number")
)

// ErrUnknownGroup means that the member that was asked has no group of that name. The methods of a
// Client may return it. A Get of a Group does not: the node loads what its peers do not serve.
var ErrUnknownGroup = errors.New("unknown group")

// ErrUnchanged is returned by a Loader, possibly wrapped, if the origin still has the value that
// Previous returns. The group keeps that value for the TTL that the Loader returns with the error.
// If Previous has returned false, the load fails.
var ErrUnchanged = origin.ErrUnchanged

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
// member that holds the key could not be reached, such as a replica. That one may serve the old
// value until it hears from the owner again. To be sure that the old value is gone, repeat the
// call.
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

// errOmitted says that a reply has no room for a value.
var errOmitted = errors.New("the reply has no room for the value: ask for this key by itself")

// flightError returns the error of a flight that failed by itself, for the callers of Get.
func flightError(err error) error {
	if errors.Is(err, flight.ErrClosed) {
		return ErrClosed
	}
	return &OriginError{Err: err}
}

// opaque returns an error with the same text as err if that wraps an error of this package, and
// else err. A Loader may return such an error, for example from a Get in another cluster. Other
// nodes get only its text, and errors.Is must find the same on all nodes.
func opaque(err error) error {
	var unreachable *UnreachableError
	var failed *OriginError
	if errors.As(err, &unreachable) || errors.As(err, &failed) {
		return errors.New(err.Error())
	}
	for _, ours := range []error{ErrTooLarge, ErrClosed, ErrUnknownGroup, context.Canceled} {
		if errors.Is(err, ours) {
			return errors.New(err.Error())
		}
	}
	return err
}

// responseTo returns the reply for an error. The text of an origin's error may hold secrets. It is
// sent only if expose is true, as it is for peers.
func responseTo(err error, expose bool) transport.Response {
	code, text := transport.Internal, err.Error()
	var failed *OriginError
	var unreachable *UnreachableError
	switch {
	case errors.As(err, &failed):
		code, text = transport.Origin, originText(failed, expose)
		if errors.Is(err, context.DeadlineExceeded) {
			code = transport.Timeout
		}
	case errors.As(err, &unreachable):
		code = transport.Unreachable
	case errors.Is(err, ErrNotFound):
		code = transport.NotFound
	case errors.Is(err, ErrTooLarge):
		code = transport.TooLarge
	case errors.Is(err, ErrOverloaded):
		code = transport.Overloaded
	case errors.Is(err, ErrUnknownGroup):
		code = transport.UnknownGroup
	case errors.Is(err, ErrExists):
		code = transport.Exists
	case errors.Is(err, ErrConflict):
		code = transport.Conflict
	case errors.Is(err, ErrNotNumber):
		code = transport.NotNumber
	case errors.Is(err, errors.ErrUnsupported):
		code = transport.Unsupported
	case errors.Is(err, errOmitted):
		code = transport.Omitted
	case errors.Is(err, context.DeadlineExceeded):
		code = transport.Timeout
	case errors.Is(err, ErrClosed), errors.Is(err, context.Canceled):
		code = transport.Unavailable
	}
	return transport.Response{Code: code, Text: text}
}

func originText(err *OriginError, expose bool) string {
	if expose {
		return err.Err.Error()
	}
	return "the origin failed"
}

// errorOf returns the error that a reply stands for. In it, errors.Is and errors.As find the same
// exported errors as in the one that responseTo was given.
func errorOf(r transport.Response) error {
	switch r.Code {
	case transport.OK:
		return nil
	case transport.NotFound, transport.NotCached:
		return ErrNotFound
	case transport.TooLarge:
		return &wireError{ErrTooLarge, r.Text}
	case transport.Overloaded:
		return ErrOverloaded
	case transport.UnknownGroup:
		return &wireError{ErrUnknownGroup, r.Text}
	case transport.Origin:
		return &OriginError{Err: errors.New(r.Text)}
	case transport.Timeout:
		return &OriginError{Err: &wireError{context.DeadlineExceeded, r.Text}}
	case transport.Unavailable:
		return ErrClosed
	case transport.Unreachable:
		return &UnreachableError{Err: errors.New(r.Text)}
	case transport.Exists:
		return ErrExists
	case transport.Conflict:
		return ErrConflict
	case transport.NotNumber:
		return ErrNotNumber
	case transport.Unsupported:
		return &wireError{errors.ErrUnsupported, r.Text}
	}
	return fmt.Errorf("%s: %s", r.Code, r.Text)
}

// wireError wraps an error, and has the text that a member has sent for it.
type wireError struct {
	is   error
	text string
}

func (e *wireError) Error() string { return e.text }
func (e *wireError) Unwrap() error { return e.is }
