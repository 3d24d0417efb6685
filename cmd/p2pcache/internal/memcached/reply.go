package memcached

import (
	"errors"
	"net"
	"os"
	"time"
)

// catchUp runs the commands that have arrived, and writes all replies. It comes before any wait for
// the client, because the client may wait for these.
func (c *conn) catchUp() error {
	c.runQueued()
	if err := c.flush(); err != nil || !c.over {
		return err
	}
	return net.ErrClosed
}

// flush writes the replies.
func (c *conn) flush() error {
	if len(c.out) == 0 {
		return c.writeErr
	}
	return c.write(nil)
}

// flushIfFull writes the replies if they are long. Otherwise they would take more and more memory
// while a client sends commands and does not read.
func (c *conn) flushIfFull() {
	if len(c.out) >= flushBytes {
		_ = c.flush() // an error ends the connection
	}
}

// write writes the replies, and a value behind them. If that fails, it closes the connection. The
// client would take any further bytes for the rest of a value.
func (c *conn) write(value []byte) (err error) {
	c.early.due = time.Time{}
	if c.writeErr != nil {
		c.out = c.out[:0]
		return c.writeErr
	}
	if err = c.holdRestOfLine(); err == nil {
		err = c.send(value)
	}
	c.out = c.out[:0]
	if err != nil {
		c.writeErr, c.over = err, true
		c.abort()
	}
	return err
}

func (c *conn) send(value []byte) (err error) {
	length := len(c.out) + len(value)
	c.limitWrite(length)
	if value == nil {
		err = c.writeReplies()
	} else {
		c.vector = [2][]byte{c.out, value}
		buffers := net.Buffers(c.vector[:])
		_, err = buffers.WriteTo(c.Conn)
		c.vector = [2][]byte{}
	}
	c.add(bytesWritten, length)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.logRefusal("timed out sending a reply that the client does not read; if the client pipelines requests, use smaller batches")
	}
	return err
}

func (c *conn) writeReplies() error {
	rest := c.out
	if c.socket != nil {
		rest = rest[c.writeNow():]
	}
	if len(rest) == 0 {
		return nil
	}
	_, err := c.Write(rest)
	return err
}

// limitWrite sets the time until which a write must be over. To set it each time would cost more
// than to look at the clock, so it lasts for several short writes.
func (c *conn) limitWrite(length int) {
	now := time.Now()
	if length <= flushBytes && now.Add(grace).Before(c.mustWriteUntil) {
		return
	}
	c.mustWriteUntil = now.Add(grace + transferTime(length))
	_ = c.SetWriteDeadline(c.mustWriteUntil) // if it fails, so does the write
}

// lineEnd ends each line of the text protocol, and each value.
const lineEnd = "\r\n"

// addLine adds a line, or the rest of one, to the replies.
func (c *conn) addLine(line string) { c.out = append(append(c.out, line...), lineEnd...) }

// addDataBlock ends a line of the replies, and adds data in a line of their own.
func (c *conn) addDataBlock(data []byte) {
	c.addLine("")
	c.addData(data)
	c.addLine("")
}

func (c *conn) addData(data []byte) {
	if len(data) < copiedBytes {
		c.out = append(c.out, data...)
	} else {
		_ = c.write(data) // an error ends the connection
	}
}
