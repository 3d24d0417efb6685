package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node"
)

// explainedError is an error that has its remedy already.
type explainedError struct{ error }

func (e explainedError) Unwrap() error { return e.error }

// explain returns err with the remedy for its cause, if the command's own connection has failed.
// It may be called again with its result. ctx is that of the request.
//
// Causes are identified by types and codes. A text proves nothing, because a member's reply may
// quote the failure of its connection to an origin or to another member.
func (c clientFlags) explain(ctx context.Context, err error) error {
	if _, explained := errors.AsType[explainedError](err); explained || err == nil {
		return err
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return explainedError{c.timeoutError()}
	}
	if isFromCluster(err) {
		return err
	}
	if withRemedy := c.withRemedy(err); withRemedy != nil {
		return explainedError{withRemedy}
	}
	return err
}

// isFromCluster reports whether a member has replied that its origin or another member has failed.
func isFromCluster(err error) bool {
	_, ofOrigin := errors.AsType[*node.OriginError](err)
	_, ofMember := errors.AsType[*node.UnreachableError](err)
	return ofOrigin || ofMember
}

// withRemedy returns nil if the cause of err is unknown. If the text of err may have advice for
// members or for Go programs, that text is left out.
func (c clientFlags) withRemedy(err error) error {
	if handshake := c.handshakeError(err); handshake != nil {
		return handshake
	}
	server := sanitize.URL(c.server)
	op, ofNetwork := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, node.ErrUnproven):
		return fmt.Errorf("cannot authenticate %s: the secrets differ, or the server has no secret; check --secret-file", server)
	case errors.Is(err, node.ErrNotEncrypted):
		return err // it has its remedy
	case isUnauthorized(err):
		return c.unauthorizedError(rootCause(err).Error())
	case ofNetwork && op.Op == "dial":
		return fmt.Errorf("cannot connect to %s: %w; %s", server, op.Err, dialRemedy(op))
	case errors.Is(err, context.DeadlineExceeded):
		return c.timeoutError()
	case ofNetwork, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: %s closed the connection; check that the member is up, and that this is its --listen port and not its gossip port",
			err, server)
	}
	return nil
}

func (c clientFlags) timeoutError() error {
	return fmt.Errorf("no response from %s within %v; to wait longer, raise --timeout", sanitize.URL(c.server), c.timeout)
}

func dialRemedy(err error) string {
	if _, ofDNS := errors.AsType[*net.DNSError](err); ofDNS {
		return "check the host name in --server"
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return "check that a member is running there, or set --server"
	}
	return "check --server, the network and any firewall"
}

// isUnauthorized reports whether a member has replied with the protocol's code "unauthorized". A
// node.Client has no error value for that code, and puts its name before the member's text.
func isUnauthorized(err error) bool {
	return strings.HasPrefix(rootCause(err).Error(), "unauthorized: ")
}

// unauthorizedError explains a rejected request for keys, for which a token is enough. reply is the
// member's text. It returns nil if only that text has the cause.
func (c clientFlags) unauthorizedError(reply string) error {
	server := sanitize.URL(c.server)
	switch {
	case c.secretFile != "", strings.Contains(reply, access.ErrLocalOnly.Error()):
		return nil
	case strings.Contains(reply, access.ErrTokenNotSet.Error()):
		return fmt.Errorf("unauthorized: %s requires authentication, and has no client token; set --secret-file, "+
			"or give all members a --client-token-file and set --token-file", server)
	case c.tokenFile != "":
		return fmt.Errorf("unauthorized: %s rejected the token in --token-file; check that it is in the member's --client-token-file", server)
	}
	return fmt.Errorf("unauthorized: %s requires authentication; set --token-file to a file with a token from the member's --client-token-file", server)
}

// rootCause returns the innermost error of err. Of joined errors, it follows the first.
func rootCause(err error) error {
	inner := errors.Unwrap(err)
	if joined, ok := err.(interface{ Unwrap() []error }); ok && len(joined.Unwrap()) > 0 {
		inner = joined.Unwrap()[0]
	}
	if inner == nil {
		return err
	}
	return rootCause(inner)
}
