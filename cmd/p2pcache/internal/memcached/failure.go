package memcached

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// failure is an error as a client gets it.
type failure struct {
	status status // in the binary protocol
	text   string
}

func (f *failure) Error() string { return f.text }

// line returns the failure as the text protocol has it.
func (f *failure) line() string {
	switch f.status {
	case statusUnknownCommand:
		return "ERROR"
	case statusInvalid, statusNotNumber, statusAuthFailed:
		return "CLIENT_ERROR " + f.text
	}
	return "SERVER_ERROR " + f.text
}

// invalid returns the failure of a command that is wrong.
func invalid(text string) *failure { return &failure{statusInvalid, text} }

// Some clients compare these texts with memcached's.
var (
	errUnknownCommand = &failure{statusUnknownCommand, "Unknown command"}
	errBadFormat      = invalid("bad command line format")
	errBadChunk       = invalid("bad data chunk")
	errBadTime        = invalid("invalid exptime argument")
	errBadDelta       = invalid("invalid numeric delta argument")
	errNotNumber      = &failure{statusNotNumber, "cannot increment or decrement non-numeric value"}
	errTooLarge       = &failure{statusTooLarge, "object too large for cache"}
	errNoMemory       = &failure{statusOutOfMemory, "out of memory storing object"}
)

var (
	// errUnknownOutcome means that a write took effect once or never.
	errUnknownOutcome = &failure{statusInternal, "the outcome is unknown: the change may have been made"}

	// errWriteWithoutQuorum is an errUnknownOutcome, because the quorum may be lost during a write.
	errWriteWithoutQuorum = errors.Join(&failure{statusInternal, "the outcome is unknown: no quorum of members"}, errUnknownOutcome)

	errNoQuorum  = &failure{statusInternal, "no quorum of members; retry later, or use another member"}
	errContended = &failure{statusBusy, "too many concurrent writes to the key; retry later"}
)

// failureOf returns what a client is told of an error. Clients are no operators, so they do not get
// the text of an origin's error.
func failureOf(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	_, ofOrigin := errors.AsType[*node.OriginError](err)
	switch {
	case errors.Is(err, node.ErrTooLarge):
		return errTooLarge
	case errors.Is(err, node.ErrNotNumber):
		return errNotNumber
	case errors.Is(err, node.ErrOverloaded):
		return &failure{statusBusy, "overloaded; retry later"}
	case errors.Is(err, node.ErrNoQuorum):
		return errNoQuorum
	case isUnknown(err):
		return errUnknownKey
	case ofOrigin:
		return &failure{statusInternal, "the origin failed"}
	case errors.Is(err, errors.ErrUnsupported):
		return &failure{statusNotSupported, "command not supported by this group"}
	}
	return &failure{statusInternal, "internal error"}
}

func isMissing(err error) bool { return errors.Is(err, node.ErrNotFound) }

// isStopping reports whether a command has failed because this node stops.
func isStopping(err error) bool {
	return errors.Is(err, node.ErrClosed) || errors.Is(err, context.Canceled)
}

// isUnanswered reports whether a write has failed because a member has not answered.
func isUnanswered(err error) bool {
	_, unreachable := errors.AsType[*node.UnreachableError](err)
	return unreachable || errors.Is(err, context.DeadlineExceeded)
}

// ignore returns nil if err is one of some errors.
func ignore(err error, some ...error) error {
	for _, one := range some {
		if errors.Is(err, one) {
			return nil
		}
	}
	return err
}
