package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/transport"
)

// ErrUnknownGroup means that the member that was asked has no group of that name. The methods of a
// Client may return it. A Get of a Group does not: the node loads what its peers do not serve.
var ErrUnknownGroup = errors.New("unknown group")

// notOwner is the code with which a member refuses a Get that only the key's owner may answer. In
// such a reply, Waited is how long ago the member's view has changed.
const notOwner = transport.NotCached

// isFinal reports whether a Get ends with a reply of this code. If not, the member could not serve
// the Get, and another one may.
func isFinal(c transport.Code) bool {
	switch c {
	case transport.OK, transport.NotFound, transport.TooLarge, transport.Origin, transport.Timeout, transport.Overloaded:
		return true
	}
	return false
}

// responseTo returns the reply for an error. The text of an origin's error may hold secrets. It is
// sent only if expose is true, as it is for peers.
func responseTo(err error, expose bool) transport.Response {
	code, text := transport.Internal, err.Error()
	var origin *OriginError
	var unreachable *UnreachableError
	switch {
	case errors.As(err, &origin):
		code, text = transport.Origin, originText(origin, expose)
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
