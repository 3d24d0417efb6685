package memcached

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/p2pcache/p2pcache/node"
)

// textCommand decodes and submits a command with the given arguments.
type textCommand struct {
	decode    func(c *conn, args [][]byte)
	leastArgs int
}

var textCommands = map[string]textCommand{
	"get":  {func(c *conn, args [][]byte) { c.get(args, command{verb: verbGet}) }, 1},
	"gets": {func(c *conn, args [][]byte) { c.get(args, command{verb: verbGet, style: style{withCAS: true}}) }, 1},
	"gat":  {func(c *conn, args [][]byte) { c.getAndTouch(args, false) }, 2},
	"gats": {func(c *conn, args [][]byte) { c.getAndTouch(args, true) }, 2},

	"set":     {storage(node.Put, false), 1},
	"add":     {storage(node.Add, false), 1},
	"replace": {storage(node.Replace, false), 1},
	"append":  {storage(node.Append, false), 1},
	"prepend": {storage(node.Prepend, false), 1},
	"cas":     {storage(node.Put, true), 1},

	"touch":  {(*conn).touch, 2},
	"delete": {(*conn).delete, 1},
	"incr":   {func(c *conn, args [][]byte) { c.arithmetic(node.Increment, args) }, 2},
	"decr":   {func(c *conn, args [][]byte) { c.arithmetic(node.Decrement, args) }, 2},

	"flush_all":   {(*conn).flushAll, 0},
	"verbosity":   {(*conn).verbosity, 1},
	"version":     {func(c *conn, _ [][]byte) { c.say("VERSION " + version) }, 0},
	"stats":       {(*conn).stats, 0},
	"lru_crawler": {(*conn).crawl, 1},
	"quit":        {func(c *conn, _ [][]byte) { c.quit() }, 0},

	"cache_memlimit": {(*conn).manage, 0},
	"extstore":       {(*conn).manage, 0},
	"lru":            {(*conn).manage, 0},
	"misbehave":      {(*conn).manage, 0},
	"shutdown":       {(*conn).manage, 0},
	"slabs":          {(*conn).manage, 0},
	"watch":          {(*conn).manage, 0},

	"mg": {(*conn).metaGet, 1},
	"ms": {(*conn).metaSet, 1},
	"md": {(*conn).metaDelete, 1},
	"ma": {(*conn).metaCount, 1},
	"mn": {func(c *conn, _ [][]byte) { c.say("MN") }, 0},
	"me": {(*conn).metaDebug, 1},
}

// decodeText reads a command of the text protocol, and submits it.
//
// Clients match replies to commands by their order, and some do not check keys or lengths. So a
// malformed command must get one reply, or later calls would get the values of other keys. If its
// end is not known, the connection ends.
func (c *conn) decodeText() error {
	line, err := c.readLine()
	if errors.Is(err, errLineTooLong) {
		err = c.decodeLongLine()
		c.mayBeTail = c.next < c.end
		return err
	}
	if err != nil {
		return err
	}
	var name []byte
	args := c.split(line)
	if len(args) > 0 {
		name, args = args[0], args[1:]
	}
	cmd, known := textCommands[string(name)]
	isTail := !known && c.mayBeTail
	c.mayBeTail = known && len(line) > len(name) && c.next < c.end
	switch {
	case !known && isHTTP(line):
		return c.refuse("received HTTP on the memcached port; use the member's HTTP port")
	case isTail:
		c.abandon()
	case !known || len(args) < cmd.leastArgs:
		c.say(errUnknownCommand.line())
	default:
		cmd.decode(c, args)
	}
	return nil
}

// abandon ends the connection after a command whose end is not known.
func (c *conn) abandon() {
	c.logRefusal("cannot find the end of a malformed command; check that keys have no whitespace, and that lengths are in bytes")
	c.quit()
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

// isHTTP reports whether a line is that of an HTTP request. A web site can make browsers send one
// to this machine, with commands in its body. So the connection must end before these are read.
func isHTTP(line []byte) bool { return bytes.Contains(line, []byte(" HTTP/")) }

// say replies with a line, after all earlier commands have ended.
func (c *conn) say(line string) {
	if c.runQueued(); !c.over {
		c.reportDeferred()
		c.addLine(line)
		c.flushIfFull()
	}
}

// beginText is begin for a command that may end with noreply. It returns the other arguments.
func (c *conn) beginText(v verb, args [][]byte) (*command, [][]byte) {
	cmd := c.begin((*conn).replyText)
	cmd.verb = v
	isOnlyKey := v == verbDelete && len(args) == 1 // a key may be named noreply
	if last := len(args) - 1; last >= 0 && string(args[last]) == "noreply" && !isOnlyKey {
		cmd.quiet, args = true, args[:last]
	}
	return cmd, args
}

// successes are the replies to commands that succeed.
var successes = [...]string{verbNone: "OK", verbStore: "STORED", verbTouch: "TOUCHED", verbDelete: "DELETED", verbFlush: "OK"}

// replyText replies to any command but a get. After noreply, not even an error is told.
func (c *conn) replyText(cmd *command) {
	switch err := cmd.err; {
	case cmd.quiet:
	case err == nil && cmd.verb == verbCount:
		c.addLine(string(cmd.item.Data))
	case err == nil:
		c.addLine(successes[cmd.verb])
	case errors.Is(err, node.ErrConflict):
		c.addLine("EXISTS")
	case isNotStored(cmd):
		c.addLine("NOT_STORED")
	case isMissing(err):
		c.addLine("NOT_FOUND")
	default:
		c.addLine(failureOf(err).line())
	}
}

// isNotStored reports whether a value was refused because its key exists, or because it does not.
func isNotStored(cmd *command) bool {
	return cmd.verb == verbStore && (errors.Is(cmd.err, node.ErrExists) || isMissing(cmd.err) && cmd.update.CAS == 0)
}

// get submits a command like the given one for each key.
func (c *conn) get(keys [][]byte, like command) {
	for _, key := range keys {
		if len(key) > maxKey {
			c.say(errBadFormat.line())
			return
		}
	}
	for i, key := range keys {
		if like.isLast = i == len(keys)-1; !c.submitKey(key, &like) {
			return
		}
	}
}

// submitKey submits one key of a get. It returns false if that has ended the reply early.
func (c *conn) submitKey(key []byte, like *command) bool {
	c.decoded = *like
	cmd := &c.decoded
	cmd.key, cmd.reply = c.name(key), (*conn).replyItem
	c.submit(cmd)
	return !c.over && (cmd.verb != verbGetAndTouch || !errors.Is(cmd.err, errUnknownOutcome))
}

// getAndTouch decodes gat and gats.
func (c *conn) getAndTouch(args [][]byte, withCAS bool) {
	if expires, ok := parseExpiry(args[0]); ok {
		c.get(args[1:], command{verb: verbGetAndTouch, expires: expires, style: style{withCAS: withCAS}})
	} else {
		c.say(errBadTime.line())
	}
}

// itemsReply is the state of the reply to a get of several keys.
type itemsReply struct {
	hasItem bool
	err     error // of one of the keys
}

// replyItem replies for one key of a get. If only some keys cannot be had, they are missing from
// the reply, because an error would also cost the client the values of the others. For the
// exception, see unknown.go.
func (c *conn) replyItem(cmd *command) {
	r := &c.items
	switch {
	case cmd.err == nil:
		r.hasItem = true
		c.addItem(cmd)
	case errors.Is(cmd.err, errUnknownOutcome): // the client would take a missing key for untouched
		*r, cmd.isLast = itemsReply{err: cmd.err}, true
	case !isMissing(cmd.err) && !isUnknown(r.err):
		r.err = cmd.err
	}
	if cmd.isLast {
		c.endItems()
	}
}

// endItems ends the reply to a get.
func (c *conn) endItems() {
	r := &c.items
	if r.err != nil && (!r.hasItem || isUnknown(r.err)) {
		c.addLine(failureOf(r.err).line())
	} else {
		c.addLine("END")
	}
	*r = itemsReply{}
}

// addItem adds a line such as "VALUE key 0 5" to the replies, and the value.
func (c *conn) addItem(cmd *command) {
	c.out = append(append(append(c.out, "VALUE "...), cmd.key...), ' ')
	c.out = append(strconv.AppendUint(c.out, uint64(cmd.item.Flags), 10), ' ')
	c.out = strconv.AppendUint(c.out, uint64(len(cmd.item.Data)), 10)
	if cmd.withCAS {
		c.out = strconv.AppendUint(append(c.out, ' '), cmd.item.CAS, 10)
	}
	c.addDataBlock(cmd.item.Data)
}

// maxFlags is the number of bits of an item's flags.
const maxFlags = 32

// storage returns what decodes set, add, replace, append, prepend or cas.
func storage(op node.UpdateOp, cas bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		cmd, args := c.beginText(verbStore, args)
		length, ok := parseStorage(cmd, cas, args)
		if ok {
			cmd.key, cmd.update.Op, cmd.outdates = c.name(args[0]), op, op == node.Put && !cas
		} else {
			cmd.err = errBadFormat
		}
		c.submitWithValue(cmd, length, lineEnd)
	}
}

// parseStorage parses the arguments KEY FLAGS EXPTIME BYTES, and for cas also CAS. The length is
// valid, or -1, even if something else is wrong. It is found from the end of the line, because a
// key with spaces has several fields, and an empty one has none.
func parseStorage(cmd *command, cas bool, args [][]byte) (length int, ok bool) {
	want := 4
	if cas {
		want = 5
	}
	keyFields := 1 + len(args) - want
	if keyFields < 0 {
		return -1, false
	}
	length = parseLength(args[keyFields+2])
	if keyFields != 1 {
		return length, false
	}
	flags, flagsOK := parseUint(args[1], maxFlags)
	cmd.update.Flags = uint32(flags)
	cmd.expires, ok = parseExpiry(args[2])
	if cas {
		number, casOK := parseUint(args[4], 64)
		cmd.update.CAS, ok = knownCAS(number), ok && casOK
	}
	return length, ok && flagsOK && length >= 0 && len(args[0]) <= maxKey
}

// parseLength returns -1 for text that is no length.
func parseLength(text []byte) int {
	length, ok := parseUint(text, 31)
	if !ok {
		return -1
	}
	return int(length)
}

func parseUint(text []byte, bits int) (uint64, bool) {
	n, err := strconv.ParseUint(string(text), 10, bits)
	return n, err == nil
}

func (c *conn) touch(args [][]byte) {
	cmd, args := c.beginText(verbTouch, args)
	defer c.submit(cmd)
	if len(args) != 2 || len(args[0]) > maxKey {
		cmd.err = errBadFormat
		return
	}
	var ok bool
	cmd.key = c.name(args[0])
	if cmd.expires, ok = parseExpiry(args[1]); !ok {
		cmd.err = errBadTime
	}
}

func (c *conn) delete(args [][]byte) {
	cmd, args := c.beginText(verbDelete, args)
	// Old clients send a time, which must be 0.
	if len(args) > 2 || len(args[0]) > maxKey || len(args) == 2 && string(args[1]) != "0" {
		cmd.err = invalid(errBadFormat.text + ".  Usage: delete <key> [noreply]")
	} else {
		cmd.key = c.name(args[0])
	}
	c.submit(cmd)
}

// arithmetic decodes incr and decr.
func (c *conn) arithmetic(op node.UpdateOp, args [][]byte) {
	cmd, args := c.beginText(verbCount, args)
	defer c.submit(cmd)
	if len(args) != 2 || len(args[0]) > maxKey {
		cmd.err = errBadFormat
		return
	}
	var ok bool
	cmd.key, cmd.update.Op = c.name(args[0]), op
	if cmd.update.Delta, ok = parseUint(args[1], 64); !ok {
		cmd.err = errBadDelta
	}
}

func (c *conn) flushAll(args [][]byte) {
	cmd, args := c.beginText(verbFlush, args)
	if len(args) > 0 {
		var ok bool
		if cmd.expires, ok = parseExpiry(args[0]); !ok {
			cmd.err = errBadTime
		}
	}
	c.submit(cmd)
}

// verbosity changes nothing: the log level belongs to the node.
func (c *conn) verbosity(args [][]byte) {
	cmd, args := c.beginText(verbNone, args)
	if len(args) > 0 {
		if _, ok := parseUint(args[0], 32); !ok {
			cmd.err = errBadFormat
		}
	}
	c.submit(cmd)
}

func (c *conn) stats(args [][]byte) {
	subject := ""
	if len(args) > 0 {
		subject = string(args[0])
	}
	c.runQueued()
	stats, ok := c.server.stats(subject)
	for _, s := range stats {
		c.say("STAT " + s.name + " " + s.value)
	}
	switch {
	case !ok:
		c.say(errUnknownCommand.line())
	case subject == "reset":
		c.say("RESET")
	default:
		c.say("END")
	}
}

// crawl answers the commands of lru_crawler that list keys. Clients may not list them, so the list
// is empty. An error instead would make tools wait for the end of the list for ever.
func (c *conn) crawl(args [][]byte) {
	switch string(args[0]) {
	case "metadump":
		c.say("END")
	case "mgdump":
		c.say("EN")
	default:
		c.manage(args)
	}
}

var errNotManaged = invalid("not supported: use p2pcache's flags or configuration file instead")

// manage refuses a command that tunes, watches or stops memcached's process.
func (c *conn) manage(args [][]byte) {
	cmd, _ := c.beginText(verbNone, args)
	cmd.err = errNotManaged
	c.submit(cmd)
}
