package memcached

import (
	"cmp"
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// A client may send commands without waiting for their replies. Then a run of gets, or of sets or
// deletes of different keys, waits in a queue and goes to the owners together. A run has one verb.
// Every other command waits until all earlier ones have ended, so that a lock is not released
// before the data is stored. Replies are in the order of the commands.

// maxQueued is how many commands run together.
const maxQueued = 256

// queue has the commands that have arrived and are yet to run. All have the same verb.
type queue struct {
	commands []command
	written  map[string]struct{} // the keys of sets or deletes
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
	return len(q.commands) < maxQueued && q.commands[0].verb == cmd.verb && !repeated
}

// enqueue adds a command to the queue. It returns false if the command must run by itself.
func (c *conn) enqueue(cmd *command) bool {
	q := &c.queue
	switch {
	case cmd.err != nil || cmd.creates || cmd.recache.ttl > 0:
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

// isPlainWrite reports whether a command is a set or a delete without a condition.
func (cmd *command) isPlainWrite() bool {
	isSet := cmd.verb == verbStore && cmd.update.Op == node.Put && !cmd.expires.past
	return (isSet || cmd.verb == verbDelete) && cmd.update.CAS == 0
}

// plainUpdate returns the update of a plain write.
func (cmd *command) plainUpdate() node.Update {
	if cmd.verb == verbDelete {
		return node.Update{Op: node.Delete}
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
		c.runGets(q.commands)
	default:
		c.runWrites(q.commands)
		c.server.arriving.giveBack(q.bytes)
		clear(q.written)
	}
	clear(q.commands)
	q.commands, q.bytes = q.commands[:0], 0
}

// runWrites runs plain writes together.
func (c *conn) runWrites(writes []command) {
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
	for i := range writes {
		c.finish(&writes[i])
	}
	clear(updates)
	c.queue.updates = updates
}

// runGets fetches and writes the values in batches: see leavingValues.
func (c *conn) runGets(gets []command) {
	if len(gets) == 1 {
		c.runAlone(&gets[0])
		return
	}
	leaving, longest := c.server.leaving, 0
	for len(gets) > 0 && !c.over {
		n, reserved := leaving.reserve(len(gets), longest)
		bytes, longestNow := c.fetch(gets[:n])
		leaving.charge(bytes - reserved)
		leaving.observe(longestNow)
		for i := range n {
			c.finish(&gets[i])
			gets[i].item = node.Item{}
		}
		leaving.giveBack(bytes)
		gets, longest = gets[n:], max(longest, longestNow)
	}
}

// fetch runs gets together. It returns the length of all values and that of the longest one.
func (c *conn) fetch(gets []command) (bytes, longest int) {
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
		bytes, longest = bytes+len(get.item.Data), max(longest, len(get.item.Data))
	}
	return bytes, longest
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
