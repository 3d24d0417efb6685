package memcached

import (
	"context"
	"errors"
	"strconv"
	"syscall"

	"github.com/p2pcache/p2pcache/node"
)

// maxFlags is the number of bits of an item's flags.
const maxFlags = 32

// write is a command that has a value.
type write struct {
	key     string
	update  node.Update
	expires expiry

	// outdates means that the old value is removed if the new one is refused for its size or for
	// lack of memory. Many clients ignore the refusal, and would go on to read the old value.
	outdates bool
}

// storage returns what answers set, add, replace, append, prepend or cas.
func storage(op node.UpdateOp, cas bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		u, length, expires, ok := parseStorage(op, cas, c.takeNoReply(args))
		if !ok {
			c.refuseValue(length, badFormat)
			return
		}
		w := write{key: c.name(args[0]), update: u, expires: expires, outdates: op == node.Put && !cas}
		if !c.receive(length, &w) {
			return
		}
		_, err := c.store(&w)
		c.countStore(cas, err)
		c.replyStored(err, cas)
	}
}

// parseStorage parses the arguments KEY FLAGS EXPTIME BYTES, and for cas also CAS. The length is
// valid, or -1, even if something else is wrong.
func parseStorage(op node.UpdateOp, cas bool, args [][]byte) (u node.Update, length int, expires expiry, ok bool) {
	want := 4
	if cas {
		want = 5
	}
	if len(args) != want {
		return u, -1, expires, false
	}
	length = parseLength(args[3])
	flags, flagsOK := parseUint(args[1], maxFlags)
	expires, ok = parseExpiry(args[2])
	u = node.Update{Op: op, Flags: uint32(flags)}
	if cas {
		var casOK bool
		u.CAS, casOK = parseUint(args[4], 64)
		u.CAS = knownCAS(u.CAS)
		ok = ok && casOK
	}
	return u, length, expires, ok && flagsOK && length >= 0 && len(args[0]) <= maxKey
}

// knownCAS returns a CAS number that an update can have. No item has the number 0, and an update
// takes it for none. So it becomes another one that no item has.
func knownCAS(cas uint64) uint64 {
	if cas == 0 {
		return 1
	}
	return cas
}

// parseLength returns -1 for text that is no length.
func parseLength(text []byte) int {
	length, ok := parseUint(text, 31)
	if !ok {
		return -1
	}
	return int(length)
}

// refuseValue refuses a command with a value, and skips the value if its length is known. Otherwise
// the value would be taken for commands.
func (c *conn) refuseValue(length int, reason string) {
	if length < 0 {
		c.reply(reason)
		return
	}
	c.refuseRest(length+len(dataEnd), reason)
}

// refuseRest refuses a command of which so many bytes are unread.
func (c *conn) refuseRest(unread int, reason string) {
	if c.skip(unread) != nil {
		c.over = true
		return
	}
	c.reply(reason)
}

// dataEnd follows each value.
const dataEnd = "\r\n"

// receive reads the value of a write. If there is something wrong with it, receive replies and
// returns false.
func (c *conn) receive(length int, w *write) bool {
	if length > c.server.cfg.MaxValueBytes {
		c.removeOutdated(w)
		c.refuseValue(length, tooLarge)
		return false
	}
	data, unread, err := c.readData(length + len(dataEnd))
	switch {
	case errors.Is(err, errNoMemory):
		c.removeOutdated(w)
		c.refuseRest(unread, outOfMemory)
	case err != nil:
		c.over = true
	case string(data[length:]) != dataEnd:
		c.reply(badChunk)
	default:
		w.update.Data = data[:length:length]
		return true
	}
	return false
}

// readData reads the data that follow a line. Its results are those of readLong.
func (c *conn) readData(length int) (data []byte, unread int, err error) {
	if length > readBytes+len(dataEnd) {
		return c.readLong(length)
	}
	data, err = c.readShort(length)
	return data, 0, err
}

// store makes a write whose value has arrived.
func (c *conn) store(w *write) (node.Item, error) {
	item, err := c.update(w.key, w.update, w.expires)
	if errors.Is(err, node.ErrTooLarge) || errors.Is(err, node.ErrOverloaded) {
		c.removeOutdated(w)
	}
	return item, err
}

// removeOutdated removes the value that a refused write was meant to replace.
func (c *conn) removeOutdated(w *write) {
	if !w.outdates {
		return
	}
	_, err := c.change(w.key, node.Update{Op: node.Delete, CAS: w.update.CAS})
	if ignore(err, node.ErrNotFound, node.ErrConflict) != nil {
		c.server.cfg.Log.Warn().Err(err).Msg("a set was refused, and the old value could not be removed")
	}
}

// update makes an update that may have expired already. Then the key is deleted instead.
func (c *conn) update(key string, u node.Update, expires expiry) (node.Item, error) {
	switch {
	case u.Op == node.Append || u.Op == node.Prepend: // they keep the key's expiry time
		return c.change(key, u)
	case !expires.past:
		u.TTL = expires.ttl
		return c.change(key, u)
	}
	instead := node.Update{Op: node.Delete, CAS: u.CAS}
	if u.Op == node.Add {
		// An Add with a CAS number stores nothing. It only tells whether the key exists.
		instead = node.Update{Op: node.Add, CAS: knownCAS(u.CAS)}
	}
	item, err := c.change(key, instead)
	if u.CAS == 0 && (u.Op == node.Add || u.Op == node.Put) {
		err = ignore(err, node.ErrNotFound)
	}
	return item, err
}

// errUnknownOutcome means that a write took effect once or never.
var errUnknownOutcome = errors.New("the outcome is unknown: the change may have been made")

// change makes an update. It never repeats one whose outcome is unknown: the second one could undo
// what another client has written since the first.
//
// memcached's clients do not expect that some other member is dead. So it is no error if only that
// member was not told, which is so until the others have noticed its death.
func (c *conn) change(key string, u node.Update) (node.Item, error) {
	item, err := c.server.cfg.Cache.Update(c.server.ctx, key, u)
	switch {
	case !isUnanswered(err):
		return item, err
	case item.CAS != 0: // the update was made
		return item, nil
	}
	return item, errUnknownOutcome
}

// isUnanswered reports whether a write has failed because a member has not answered.
func isUnanswered(err error) bool {
	_, unreachable := errors.AsType[*node.UnreachableError](err)
	return unreachable || errors.Is(err, context.DeadlineExceeded)
}

// purge empties the cache. As in change, it is no error if only a dead member was not told. A
// member that is merely silent may still serve the keys that it owns.
func (c *conn) purge() error {
	err := c.server.cfg.Cache.Purge(c.server.ctx)
	missed, ok := errors.AsType[*node.UnreachableError](err)
	switch {
	case ok && len(missed.Members) == 1 && errors.Is(missed, syscall.ECONNREFUSED): // it has only one cause
		return nil
	case isUnanswered(err):
		return errUnknownOutcome
	}
	return err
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

// replyStored replies to a storage command.
func (c *conn) replyStored(err error, cas bool) {
	switch {
	case err == nil:
		c.reply("STORED")
	case errors.Is(err, node.ErrConflict):
		c.reply("EXISTS")
	case errors.Is(err, node.ErrNotFound) && cas:
		c.reply("NOT_FOUND")
	case errors.Is(err, node.ErrNotFound), errors.Is(err, node.ErrExists):
		c.reply("NOT_STORED")
	default:
		c.fail(err)
	}
}

// touch answers touch.
func (c *conn) touch(args [][]byte) {
	args = c.takeNoReply(args)
	if len(args) != 2 || len(args[0]) > maxKey {
		c.reply(badFormat)
		return
	}
	expires, ok := parseExpiry(args[1])
	if !ok {
		c.reply(badTime)
		return
	}
	c.add(touches, 1)
	_, err := c.update(c.name(args[0]), node.Update{Op: node.Touch}, expires)
	c.countHit(touchHits, err)
	c.replyChanged("TOUCHED", err)
}

// delete answers delete.
func (c *conn) delete(args [][]byte) {
	args = c.takeNoReply(args)
	// Old clients send a time, which must be 0.
	if len(args) == 0 || len(args) > 2 || len(args[0]) > maxKey || len(args) == 2 && string(args[1]) != "0" {
		c.reply(badFormat + ".  Usage: delete <key> [noreply]")
		return
	}
	_, err := c.change(c.name(args[0]), node.Update{Op: node.Delete})
	c.countHit(deleteHits, err)
	c.replyChanged("DELETED", err)
}

// replyChanged replies to a command that changes a key if it is there.
func (c *conn) replyChanged(done string, err error) {
	switch {
	case err == nil:
		c.reply(done)
	case errors.Is(err, node.ErrNotFound):
		c.reply("NOT_FOUND")
	case errors.Is(err, node.ErrNotNumber):
		c.reply(badNumber)
	default:
		c.fail(err)
	}
}

// arithmetic answers incr and decr.
func (c *conn) arithmetic(op node.UpdateOp, args [][]byte) {
	args = c.takeNoReply(args)
	if len(args) != 2 || len(args[0]) > maxKey {
		c.reply(badFormat)
		return
	}
	delta, ok := parseUint(args[1], 64)
	if !ok {
		c.reply(badDelta)
		return
	}
	item, err := c.change(c.name(args[0]), node.Update{Op: op, Delta: delta})
	c.countHit(hitsOf(op), err)
	c.replyChanged(string(item.Data), err)
}

// flushAll answers flush_all. A delay is refused: it serves to empty several servers one by one,
// and all members of a cluster are one cache.
func (c *conn) flushAll(args [][]byte) {
	args = c.takeNoReply(args)
	if len(args) > 0 {
		delay, err := strconv.Atoi(string(args[0]))
		if err != nil {
			c.reply(badTime)
			return
		}
		if delay > 0 {
			c.reply("CLIENT_ERROR flush_all with a delay is not supported")
			return
		}
	}
	c.add(flushes, 1)
	if err := c.purge(); err != nil {
		c.fail(err)
		return
	}
	c.reply("OK")
}

// verbosity answers verbosity. It changes nothing: the log level belongs to the node.
func (c *conn) verbosity(args [][]byte) {
	args = c.takeNoReply(args)
	if len(args) > 0 {
		if _, ok := parseUint(args[0], 32); !ok {
			c.reply(badFormat)
			return
		}
	}
	c.reply("OK")
}
