package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/transport"
)

// These errors are returned, possibly wrapped, by Get, Set, Remove and Purge. [errors.Is] and
// [errors.As] match them, and this package's error types, regardless of the member on which the
// error occurred.
//
// If a Loader's error wraps ErrNotFound or ErrOverloaded, callers on all members receive only that
// error. For a Loader's own errors, see [OriginError].
var (
	// ErrNotFound means that the origin does not have the key or, in a group without an origin,
	// that the key is not in the cache.
	ErrNotFound = origin.ErrNotFound

	// ErrClosed means that the node or the group was closed.
	ErrClosed = cause.Outcome("node closed")

	// ErrOverloaded means that a load was shed to protect the origin: see GroupConfig.MaxLoads. Try
	// again later.
	ErrOverloaded = origin.ErrOverloaded

	// ErrCycle means that a Loader called Get for a key that depends on the key being loaded. The
	// error's text names the keys.
	ErrCycle = keystate.ErrCycle

	// ErrTooLarge means that a key or a value is longer than its limit.
	ErrTooLarge = origin.ErrTooLarge

	// ErrNoQuorum means that a member is not in contact with a majority of its cluster or with
	// [Config.MinMembers] members, or knows a member with another wire version. Writes fail with
	// it, and so do Gets in a group without an origin. It is always wrapped in an
	// [*UnreachableError].
	ErrNoQuorum = message.ErrNoQuorum
)

// These errors are returned, possibly wrapped, by [Group.Update] and [Client.Update].
var (
	// ErrExists means that an Add failed because the key exists.
	ErrExists = cause.Sentinel("the key exists")

	// ErrConflict means that a compare-and-swap failed: the key's CAS number is not Update.CAS.
	ErrConflict = cause.Sentinel("the key was modified since it was read")

	// ErrNotNumber means that an Increment or Decrement found a value that is not an unsigned
	// 64-bit decimal number.
	ErrNotNumber = cause.Sentinel("cannot increment or decrement: the cached value is not an unsigned 64-bit decimal number")
)

// ErrSnapshotDirInUse is wrapped by the error from [New] if another node, in this or another
// process, is using [Config.SnapshotDir].
var ErrSnapshotDirInUse = snapshot.ErrInUse

// ErrEntriesLost is wrapped by the error from [Node.Leave] if entries of a group without an origin
// are lost, because their handoff to a remaining member or their snapshot has failed.
var ErrEntriesLost = handoff.ErrLost

// ErrUnknownGroup is returned by a [Client] if its member has no group of that name. [Group.Get]
// never returns it: if no other member serves the group, the node loads the key itself.
var ErrUnknownGroup = cause.Outcome("unknown group")

// ErrUnchanged is returned by a [Loader], possibly wrapped, if the origin still has the value that
// [Previous] returned. The group then keeps that value for the TTL that the Loader returns with the
// error. If Previous returned false, the load fails.
var ErrUnchanged = origin.ErrUnchanged

// OriginError reports a failed load: the [Loader] returned an error, panicked, or exceeded
// [GroupConfig.LoadTimeout]. After a timeout, it wraps [context.DeadlineExceeded].
//
// [errors.Is] matches the errors that the Loader's error wraps, such as sql.ErrNoRows, wherever the
// load has run. Other members compare types and texts, so two errors from [errors.New] with equal
// texts match each other there. The errors of p2pcache and of package context never match by text.
// [errors.As] finds a Loader's types only on the member that ran it: call it in the Loader, and
// return a sentinel or a value.
type OriginError struct {
	// Err is the Loader's error. On members other than the one that ran the Loader, it is an error
	// with the same text, which only errors.Is can look into.
	Err error
}

// Error returns the text of Err, prefixed with "origin: " unless it begins with that already, as
// the error of a nested Get does.
func (e *OriginError) Error() string {
	const prefix = "origin: "
	return prefix + strings.TrimPrefix(fmt.Sprint(e.Err), prefix)
}

// Unwrap returns Err.
func (e *OriginError) Unwrap() error { return e.Err }

// UnreachableError reports that the outcome of a write or a Get is unknown, because a member did
// not respond.
//
// If that member is the key's owner, a write was applied at most once. Otherwise the write was
// applied, but did not reach a member that holds the key, such as a replica. That member may still
// serve the stale value. To be sure that it is gone, retry the call. In a group with an origin, a
// failed invalidation is retried automatically: see [Group.Remove].
//
// A Get fails with it only in a group without an origin, if the key may exist, but no member that
// may have it can serve it now. Retry later. Once these members are excluded, the key is reported
// as not found.
type UnreachableError struct {
	// Members are the sorted names of the members that did not respond. It may be empty, for
	// example if no member could accept the write. In an error from a Client, or of a Get that
	// another member has answered, the names appear only in the text.
	Members []string

	// Err is the first failure.
	Err error
}

// Error returns a text that names the members.
func (e *UnreachableError) Error() string { return (*message.UnreachableError)(e).Error() }

// Unwrap returns Err.
func (e *UnreachableError) Unwrap() error { return e.Err }

// errOmitted says that a reply has no room or no time for a value.
var errOmitted = errors.New("value omitted because the batch reached its size or time limit; request this key again")

// flightError converts an error of a flight itself, such as a timeout, for the callers of Get.
func flightError(err error) error {
	if errors.Is(err, keystate.ErrClosed) {
		return ErrClosed
	}
	return &OriginError{Err: err}
}

// opaque returns err, unless that wraps an error of this package. A Loader may return such an
// error, for example from a Get in another cluster. But errors.Is must find the same on all nodes.
// So then opaque returns what other nodes get: the text, a timeout, and the causes.
func opaque(err error, known []error) error {
	_, unreachable := errors.AsType[*UnreachableError](err)
	_, ofOrigin := errors.AsType[*OriginError](err)
	is := func(other error) bool { return errors.Is(err, other) }
	if unreachable || ofOrigin || slices.ContainsFunc([]error{ErrTooLarge, ErrClosed, ErrUnknownGroup, context.Canceled}, is) {
		known = append(slices.Clone(known), context.DeadlineExceeded)
		return cause.Decode(err.Error(), cause.Encode(err, known), known)
	}
	return err
}

// responseTo returns the reply that has only the failureOf an error.
func responseTo(err error, expose bool) transport.Response { return failureOf(err, expose).Response() }

// failureOf converts an error for a reply. The text of an origin's error may hold secrets. It is
// sent only if expose is true, as it is for peers.
func failureOf(err error, expose bool) message.Failure {
	code, text := transport.Internal, err.Error()
	failed, ofOrigin := errors.AsType[*OriginError](err)
	_, unreachable := errors.AsType[*UnreachableError](err)
	switch {
	case ofOrigin:
		code = transport.Origin
		switch {
		case expose:
			text = failed.Err.Error()
		case errors.Is(err, ErrTooLarge): // only if it is in GroupConfig.Errors: see opaque
			text = "the origin's value is too large: it exceeds the group's max-value"
		default:
			text = "the origin failed"
		}
		if errors.Is(err, context.DeadlineExceeded) {
			code = transport.Timeout
		}
	case unreachable:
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
	return message.Failure{Code: code, Text: text}
}

// errorOf returns the error that a reply stands for. In it, errors.Is and errors.As find the same
// exported errors as in the one that failureOf was given, and errors.Is also its causes.
func errorOf(r message.Failure, known ...error) error {
	switch r.Code {
	case transport.OK:
		return nil
	case transport.NotFound, transport.NotCached:
		return ErrNotFound
	case transport.TooLarge:
		return cause.WithText(r.Text, ErrTooLarge)
	case transport.Overloaded:
		return ErrOverloaded
	case transport.UnknownGroup:
		return cause.WithText(r.Text, ErrUnknownGroup)
	case transport.Origin:
		return &OriginError{Err: cause.Decode(r.Text, r.Causes, known)}
	case transport.Timeout:
		return &OriginError{Err: cause.Decode(r.Text, r.Causes, known, context.DeadlineExceeded)}
	case transport.Unavailable:
		return ErrClosed
	case transport.Unreachable:
		return &UnreachableError{Err: message.ErrorOfText(r.Text)}
	case transport.Exists:
		return ErrExists
	case transport.Conflict:
		return ErrConflict
	case transport.NotNumber:
		return ErrNotNumber
	case transport.Unsupported:
		return cause.WithText(r.Text, errors.ErrUnsupported)
	}
	return fmt.Errorf("%s: %s", r.Code, r.Text)
}
