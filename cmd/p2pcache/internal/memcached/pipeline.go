package memcached

import (
	"cmp"
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// A client may send commands without waiting for their replies. Then a run of gets, or of plain
// writes of different keys, waits in a queue and goes to the owners together. A run has one kind of
// command. Every other command waits until all earlier ones have ended, so that a lock is not
// released before the data is stored. Replies are in the order of the commands.

// maxQueued is how many commands run together.
const maxQueued = 256

// queue has the commands that have arrived and are yet to run. All have the same verb.
type queue struct {
	commands []command
	written  map[string]struct{} // the keys of writes
	updates  []node.KeyUpdate    // memory for running them
	bytes    int                 // of their values, which are taken from the server's budget
}

// begin returns an empty command for a codec to fill in. It is valid until submit is called.
func (c *conn) begin(reply func(*conn, *command)) *command {
	c.decoded = command{reply: reply}
	return &c.decoded
}

// submit runs a command and replies to it, either now or with the rest of its run.
func (c *conn) submit(cmd *command) {
	if !c.queue.fits(cmd) {
		c.runQueued()
	}
	if c.over || c.enqueue(cmd) {
		return
	}
	if c.runQueued(); !c.over {
		c.runAlone(cmd)
	}
}

// runAlone runs one command, and replies to it.
func (c *conn) runAlone(cmd *command) {
	if cmd.verb == verbFlush {
		cmd.client = c.RemoteAddr()
	}
	c.awaitCache(func() { c.server.run(cmd) })
	c.finish(cmd)
}

// fits reports whether a command may run together with those in the queue.
func (q *queue) fits(cmd *command) bool {
	if len(q.commands) == 0 {
		return true
	}
	_, repeated := q.written[cmd.key]
	first := &q.commands[0]
	isSameKind := first.verb == cmd.verb && first.update.Op == cmd.update.Op
	return len(q.commands) < maxQueued && isSameKind && !repeated
}

// enqueue adds a command to the queue. It returns false if the command must run by itself.
func (c *conn) enqueue(cmd *command) bool {
	q := &c.queue
	switch {
	case cmd.err != nil || (cmd.creates && cmd.verb != verbCount) || cmd.recache.ttl > 0:
		return false
	case cmd.verb == verbGet:
	case cmd.isPlainWrite():
		if len(q.commands) == 0 && c.next == c.end || !c.server.arriving.take(len(cmd.update.Data)) {
			return false
		}
		q.bytes += len(cmd.update.Data)
		q.written[cmd.key] = struct{}{}
	default:
		return false
	}
	q.commands = append(q.commands, *cmd)
	return true
}

// isPlainWrite reports whether a command is a set, delete, touch, incr or decr that takes one
// update without a CAS number.
func (cmd *command) isPlainWrite() bool {
	if cmd.update.CAS != 0 || cmd.expires.past {
		return false
	}
	switch cmd.verb {
	case verbStore:
		return cmd.update.Op == node.Put
	case verbCount:
		return !cmd.touches && !cmd.created.past && !cmd.needsCountOrAdd()
	default:
		return cmd.verb == verbDelete || cmd.verb == verbTouch
	}
}

// plainUpdate returns the update of a plain write.
func (cmd *command) plainUpdate() node.Update {
	switch cmd.verb {
	case verbDelete:
		return node.Update{Op: node.Delete}
	case verbTouch:
		return node.Update{Op: node.Touch, TTL: cmd.expires.ttl}
	case verbCount:
		return cmd.countUpdate()
	}
	update := cmd.update
	update.TTL = cmd.expires.ttl
	return update
}

// runQueued runs the commands in the queue, and replies to them.
func (c *conn) runQueued() {
	q := &c.queue
	switch {
	case len(q.commands) == 0:
		return
	case q.commands[0].verb == verbGet:
		c.runFetching(q.commands, (*conn).getAll)
	case q.commands[0].verb == verbTouch: // its update returns the value
		c.runFetching(q.commands, (*conn).writeAll)
	default:
		c.writeAll(q.commands)
		for i := range q.commands {
			c.finish(&q.commands[i])
		}
	}
	if len(q.written) > 0 {
		c.server.arriving.giveBack(q.bytes)
		clear(q.written)
	}
	clear(q.commands)
	q.commands, q.bytes = q.commands[:0], 0
}

// writeAll runs plain writes together.
func (c *conn) writeAll(writes []command) {
	updates := c.queue.updates[:0]
	for i := range writes {
		updates = append(updates, node.KeyUpdate{Key: writes[i].key, Update: writes[i].plainUpdate()})
	}
	c.awaitCache(func() {
		c.server.cfg.Cache.UpdateMany(c.server.ctx, updates)
		for i := range writes {
			writes[i].item, writes[i].err = updates[i].Item, writeFailure(updates[i].Err)
			c.server.removeOutdated(&writes[i])
		}
	})
	clear(updates)
	c.queue.updates = updates
}

// runFetching runs commands that fetch values, and replies to them, in batches: see leavingValues.
func (c *conn) runFetching(cmds []command, runAll func(*conn, []command)) {
	if len(cmds) == 1 {
		c.runAlone(&cmds[0])
		return
	}
	leaving, longest := c.server.leaving, 0
	// A touch takes effect even if its client has left, as after noreply.
	for len(cmds) > 0 && (!c.over || cmds[0].verb == verbTouch) {
		n, reserved := leaving.reserve(len(cmds), longest)
		runAll(c, cmds[:n])
		bytes, longestNow := 0, 0
		for i := range n {
			length := len(cmds[i].item.Data)
			bytes, longestNow = bytes+length, max(longestNow, length)
		}
		leaving.charge(bytes - reserved)
		leaving.observe(longestNow)
		for i := range n {
			c.finish(&cmds[i])
			cmds[i].item = node.Item{}
		}
		leaving.giveBack(bytes)
		cmds, longest = cmds[n:], max(longest, longestNow)
	}
}

// getAll runs gets together.
func (c *conn) getAll(gets []command) {
	c.keys = c.keys[:0]
	for i := range gets {
		c.keys = append(c.keys, gets[i].key)
	}
	defer clear(c.keys)
	var items map[string]node.Item
	var err error
	c.awaitCache(func() { items, err = c.server.cfg.Cache.GetItems(c.server.ctx, c.keys) })
	ofKeys, ofAll := splitByKey(err)
	for i := range gets {
		get := &gets[i]
		item, found := items[get.key]
		if get.item = item; !found {
			get.err = cmp.Or(ofKeys[get.key], ofAll, node.ErrNotFound)
		}
	}
}

// splitByKey splits an error of GetItems. An error that names no key may be that of any.
func splitByKey(err error) (ofKeys map[string]error, ofAll error) {
	var joined interface{ Unwrap() []error }
	if err == nil || !errors.As(err, &joined) {
		return nil, err
	}
	ofKeys = make(map[string]error)
	for _, err := range joined.Unwrap() {
		var named interface{ Key() string }
		if errors.As(err, &named) {
			ofKeys[named.Key()] = err
		} else {
			ofAll = err
		}
	}
	return ofKeys, ofAll
}

// finish counts a command that has run, and replies to it. If one command gets no reply, no later
// one does: the client would take that reply for the missing one.
func (c *conn) finish(cmd *command) {
	c.countCommand(cmd)
	if cmd.err != nil && isStopping(cmd.err) {
		c.over = true // the client may ask another member
	}
	if !c.over {
		if cmd.quiet && cmd.isGet() {
			c.deferError(cmd)
		} else {
			c.reportDeferred()
		}
		cmd.reply(c, cmd)
	}
	c.flushIfFull()
}
