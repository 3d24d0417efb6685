package memcached

import (
	"bytes"
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
	"github.com/p2pcache/p2pcache/node"
)

// Replies to commands that are wrong.
const (
	unknownCommand = "ERROR"
	badFormat      = "CLIENT_ERROR bad command line format"
	badChunk       = "CLIENT_ERROR bad data chunk"
	badTime        = "CLIENT_ERROR invalid exptime argument"
	badDelta       = "CLIENT_ERROR invalid numeric delta argument"
	badNumber      = "CLIENT_ERROR cannot increment or decrement non-numeric value"
	tooLarge       = "SERVER_ERROR object too large for cache"
	outOfMemory    = "SERVER_ERROR out of memory storing object"
)

// version begins with the release of memcached whose commands there are. Some clients look at it to
// choose their commands.
const version = "1.6.18-p2pcache"

// maxKey is the length of the longest key, in bytes.
const maxKey = 250

// command answers a command with the given arguments.
type command struct {
	run       func(c *conn, args [][]byte)
	leastArgs int
}

var commands = map[string]command{
	"get":  {func(c *conn, args [][]byte) { c.get(args, false) }, 1},
	"gets": {func(c *conn, args [][]byte) { c.get(args, true) }, 1},
	"gat":  {func(c *conn, args [][]byte) { c.getAndTouch(args, false) }, 2},
	"gats": {func(c *conn, args [][]byte) { c.getAndTouch(args, true) }, 2},

	"set":     {storage(node.Put, false), 4},
	"add":     {storage(node.Add, false), 4},
	"replace": {storage(node.Replace, false), 4},
	"append":  {storage(node.Append, false), 4},
	"prepend": {storage(node.Prepend, false), 4},
	"cas":     {storage(node.Put, true), 5},

	"touch":  {(*conn).touch, 2},
	"delete": {(*conn).delete, 1},
	"incr":   {func(c *conn, args [][]byte) { c.arithmetic(node.Increment, args) }, 2},
	"decr":   {func(c *conn, args [][]byte) { c.arithmetic(node.Decrement, args) }, 2},

	"flush_all": {(*conn).flushAll, 0},
	"verbosity": {(*conn).verbosity, 1},
	"version":   {func(c *conn, _ [][]byte) { c.reply("VERSION " + version) }, 0},
	"stats":     {(*conn).stats, 0},
	"quit":      {func(c *conn, _ [][]byte) { c.over = true }, 0},

	"mg": {(*conn).metaGet, 1},
	"ms": {(*conn).metaSet, 1},
	"md": {(*conn).metaDelete, 1},
	"ma": {(*conn).metaCount, 1},
	"mn": {func(c *conn, _ [][]byte) { c.reply("MN") }, 0},
	"me": {(*conn).metaDebug, 1},
}

// run answers a line.
func (c *conn) run(line []byte) {
	fields := c.split(line)
	if len(fields) == 0 {
		c.reply(unknownCommand)
		return
	}
	cmd, known := commands[string(fields[0])]
	switch args := fields[1:]; {
	case !known && isHTTP(line):
		_ = c.refuse("this port speaks memcached's protocol, and not HTTP")
	case !known || len(args) < cmd.leastArgs:
		c.reply(unknownCommand)
	default:
		cmd.run(c, args)
	}
}

// split returns the fields of a line, which are valid until the next line is read.
func (c *conn) split(line []byte) [][]byte {
	c.fields = c.fields[:0]
	for len(line) > 0 {
		end := bytes.IndexByte(line, ' ')
		if end < 0 {
			end = len(line)
		}
		if end > 0 {
			c.fields = append(c.fields, line[:end])
		}
		line = line[min(end+1, len(line)):]
	}
	return c.fields
}

// takeNoReply removes the last argument if it is noreply. Then no reply is sent.
func (c *conn) takeNoReply(args [][]byte) [][]byte {
	if last := len(args) - 1; last >= 0 && string(args[last]) == "noreply" {
		c.quiet = true
		return args[:last]
	}
	return args
}

// isHTTP reports whether a line is that of an HTTP request. A web site can make browsers send one
// to this machine, with commands in its body. So the connection must end before these are read.
func isHTTP(line []byte) bool { return bytes.Contains(line, []byte(" HTTP/")) }

var errRefused = errors.New("the client speaks another protocol")

// refuse tells the client and the log what is wrong, and ends the connection.
func (c *conn) refuse(reason string) error {
	c.server.cfg.Log.Warn().Stringer("client", c.RemoteAddr()).Msg("a client of memcached was refused: " + reason)
	c.quiet, c.over = false, true
	c.reply("CLIENT_ERROR " + reason)
	_ = c.flush() // the connection ends in any case
	return errRefused
}

// fail replies with an error of the cache. Clients have shown no token, so they do not get the text
// of an origin's error.
func (c *conn) fail(err error) {
	var origin *node.OriginError
	reason := "internal error"
	switch {
	case errors.Is(err, node.ErrTooLarge):
		c.reply(tooLarge)
		return
	case errors.Is(err, node.ErrOverloaded):
		reason = "overloaded: try again later"
	case errors.Is(err, node.ErrClosed), errors.Is(err, context.Canceled):
		c.over = true // the client may ask another member
		return
	case errors.As(err, &origin):
		reason = "the origin failed"
	case errors.Is(err, errUnknownOutcome):
		reason = errUnknownOutcome.Error()
	case errors.Is(err, errContended):
		reason = errContended.Error()
	case errors.Is(err, errors.ErrUnsupported):
		reason = "some members are of an earlier release, which cannot do this: upgrade them"
	}
	c.reply("SERVER_ERROR " + reason)
}

// expiry is when a value expires.
type expiry struct {
	ttl  time.Duration // if zero, the group's
	past bool          // the value has expired already
}

// longestRelative is the longest expiry time in seconds that counts from now. Longer ones are Unix
// times.
const longestRelative = 60 * 60 * 24 * 30

func parseExpiry(text []byte) (e expiry, ok bool) {
	seconds, err := strconv.ParseInt(string(text), 10, 64)
	if seconds > math.MaxUint32-longestRelative && seconds <= math.MaxUint32 {
		seconds -= 1 << 32 // libmemcached sends negative numbers as unsigned ones
	}
	switch {
	case err != nil:
		return e, false
	case seconds > longestRelative:
		now := time.Now()
		e.ttl = time.Unix(min(seconds, now.Add(units.Longest).Unix()), 0).Sub(now)
	default:
		e.ttl = time.Duration(max(seconds, -1)) * time.Second
	}
	e.past = seconds < 0 || seconds != 0 && e.ttl <= 0
	return e, true
}

func parseUint(text []byte, bits int) (uint64, bool) {
	n, err := strconv.ParseUint(string(text), 10, bits)
	return n, err == nil
}
