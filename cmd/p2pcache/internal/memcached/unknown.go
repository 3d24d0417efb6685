package memcached

import (
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// In a group without an origin, a client takes a miss for the end of a session or a lock. So a
// multi-get must fail if the cluster cannot tell whether one of its keys exists. Some clients stop
// reading at an error, so it comes after all values:
//
//   - In a get or gets, it replaces END.
//   - After quiet gets, the first such error precedes the reply to the next command, which usually
//     is mn or noop. Both are written together, and a client that stops at the error discards the
//     rest of what it has read.

// errUnknownKey is the failure of a get whose key may exist.
var errUnknownKey = &failure{statusInternal, "the key may exist, but its replicas are unavailable; retry later"}

// isUnknown reports whether the cluster could not tell whether a key exists.
func isUnknown(err error) bool {
	_, unreachable := errors.AsType[*node.UnreachableError](err)
	return unreachable
}

// deferError keeps the error of a quiet get for reportDeferred, if its key may exist.
func (c *conn) deferError(cmd *command) {
	if c.deferred == nil && cmd.err != nil && isUnknown(cmd.err) {
		c.deferred = &command{verb: cmd.verb, key: cmd.key, reply: cmd.reply, style: cmd.style, err: cmd.err}
		c.deferred.quiet = false
	}
}

// reportDeferred must be called before a reply to anything but a quiet get.
func (c *conn) reportDeferred() {
	if cmd := c.deferred; cmd != nil {
		c.deferred = nil
		cmd.reply(c, cmd)
	}
}
