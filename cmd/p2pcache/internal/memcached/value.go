package memcached

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// submitWithValue reads the value of a command and the end that follows it, and submits the
// command.
func (c *conn) submitWithValue(cmd *command, length int, end string) {
	defer func() { c.mayBeTail = c.next < c.end }() // the value may be longer, and have a line end
	var data []byte
	var err error
	unread := length + len(end)
	switch {
	case cmd.err != nil:
		c.submitRefused(cmd, length, end)
		return
	case length > c.server.cfg.MaxValueBytes:
		cmd.err = node.ErrTooLarge
		c.server.tooLargeLog.Warn().Stringer("client", c.RemoteAddr()).Int("bytes", length).Int("limit", c.server.cfg.MaxValueBytes).
			Msg("rejected a memcached value: too large; raise the group's max-value")
		c.submitRefused(cmd, length, end)
		return
	case length > readBytes:
		var own turn
		defer own.end()
		data, unread, err = c.readLong(unread, &own)
	default:
		data, err = c.readShort(unread)
		unread = 0
	}
	if errors.Is(err, errNoMemory) {
		cmd.err, err = err, nil
		c.server.noMemoryLog.Warn().Stringer("client", c.RemoteAddr()).Int("bytes", length).
			Msg("rejected a memcached value: out of memory for incoming values; send fewer large values concurrently")
	}
	switch {
	case err != nil || c.skip(unread) != nil:
		c.quit()
		return
	case cmd.err != nil:
	case string(data[length:]) != end:
		cmd.err = errBadChunk
		c.submit(cmd)
		c.abandon()
		return
	case end == lineEnd && c.logInAgain(cmd, data[:length]):
		return
	default:
		cmd.update.Data = data[:length:length]
	}
	c.submit(cmd)
}

// submitRefused submits a command that has an error. It skips the value, which would otherwise be
// taken for commands. A negative length is unknown.
func (c *conn) submitRefused(cmd *command, length int, end string) {
	isSkipped := false
	if length >= 0 {
		if c.skip(length) != nil {
			c.quit()
			return
		}
		found, err := c.readInPlace(len(end))
		isSkipped = err == nil && string(found) == end
	}
	c.submit(cmd)
	if !isSkipped {
		c.abandon()
	}
}

// readShort reads length bytes, which are too few to count for the server's budget.
func (c *conn) readShort(length int) (data []byte, err error) {
	data = make([]byte, length)
	n := copy(data, c.in[c.next:c.end])
	c.next += n
	if n < length {
		err = c.within(length, func() error {
			_, err := io.ReadFull(c.Conn, data[n:])
			return err
		})
	}
	return data, err
}

// partBytes is the length of the parts that a long value arrives in.
const partBytes = 32 << 10

var partBuffers = sync.Pool{New: func() any { return new([partBytes]byte) }}

// arrivingValue is the part of a long value that has arrived.
type arrivingValue struct {
	parts  []*[partBytes]byte
	length int // in bytes
}

func (v *arrivingValue) release() {
	for _, part := range v.parts {
		partBuffers.Put(part)
	}
}

func (v *arrivingValue) join() []byte {
	whole := make([]byte, v.length)
	for i, part := range v.parts {
		copy(whole[i*partBytes:], part[:])
	}
	return whole
}

// A value is in memory until its write ends, and writes of large values pass through a few
// connections. So only maxTurns values at a time are read beyond turnBytes, and the others wait in
// their sockets. A turn ends after longestTurn, so that a slow client or owner cannot keep it.
const (
	maxTurns    = 8
	turnBytes   = 4 * partBytes
	longestTurn = time.Second
)

// turn is the permission to read and write a large value. The zero value is none.
type turn struct {
	taken chan struct{} // has an element for each turn of the server
	timer *time.Timer
}

// await takes a turn, and returns how long it has waited.
func (t *turn) await(taken chan struct{}) time.Duration {
	began := time.Now()
	taken <- struct{}{}
	t.taken = taken
	t.timer = time.AfterFunc(longestTurn, func() { <-taken })
	return time.Since(began)
}

func (t *turn) end() {
	if t.timer != nil && t.timer.Stop() {
		<-t.taken
	}
}

// readLong reads length bytes. It grants memory and time only for bytes that have arrived, because
// a client can announce any length. With errNoMemory, it returns how many bytes it has not read.
func (c *conn) readLong(length int, own *turn) (data []byte, unread int, err error) {
	if err := c.catchUp(); err != nil {
		return nil, 0, err
	}
	var v arrivingValue
	defer v.release()
	for began := time.Now(); v.length < length; {
		if v.length == turnBytes {
			waited := own.await(c.server.turns)
			began = began.Add(waited)
		}
		part := partBuffers.Get().(*[partBytes]byte)
		v.parts = append(v.parts, part)
		n := min(partBytes, length-v.length)
		if err := c.readPart(part[:n], began.Add(transferTime(v.length+n))); err != nil {
			c.server.arriving.giveBack(v.length)
			return nil, 0, err
		}
		if !c.server.arriving.extend(v.length, n) {
			return nil, length - v.length - n, errNoMemory
		}
		v.length += n
	}
	defer c.server.arriving.giveBack(v.length)
	return v.join(), 0, nil
}

// readPart fills part before the deadline.
func (c *conn) readPart(part []byte, deadline time.Time) error {
	n := copy(part, c.in[c.next:c.end])
	c.next += n
	if err := c.SetReadDeadline(deadline); err != nil {
		return err
	}
	if _, err := io.ReadFull(c.Conn, part[n:]); err != nil {
		return err
	}
	c.clearReadDeadline()
	return nil
}
