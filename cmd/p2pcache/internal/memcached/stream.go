package memcached

import (
	"bytes"
	"time"
)

// Many clients put all keys of a multi-get on one line, however many there are. A line that exceeds
// the buffer is read as a stream: its keys are submitted as they arrive.
//
// Most of these clients read nothing until they have written the whole line. If the server wrote
// values meanwhile, each side would soon wait for the other. So before it writes, the server takes
// in the rest of the line, as far as there is room.

// maxHeldLine is how many bytes of a line a connection holds for that.
const maxHeldLine = 64 << 20

// longLine is a line that is read field by field.
type longLine struct {
	c     *conn
	ended bool  // all fields have been read
	err   error // why it has ended early
}

// decodeLongLine reads a get, gets, gat or gats whose line exceeds maxLine.
func (c *conn) decodeLongLine() error {
	c.isMidLine = bytes.IndexByte(c.in[c.next:c.end], '\n') < 0
	line := longLine{c: c}
	switch name := string(line.next()); name {
	case "get", "gets":
		c.streamKeys(&line, &command{verb: verbGet, style: style{withCAS: name == "gets"}})
	case "gat", "gats":
		if expires, ok := parseExpiry(line.next()); ok {
			c.streamKeys(&line, &command{verb: verbGetAndTouch, expires: expires, style: style{withCAS: name == "gats"}})
		} else if line.err == nil {
			c.say(errBadTime.line())
		}
	default:
		line.refuse()
	}
	for !c.over && line.next() != nil { // the keys behind a mistake would be taken for a command
	}
	c.isMidLine = false
	c.clearReadDeadline()
	return line.err
}

// streamKeys submits a command like the given one for each remaining field, and ends the reply.
func (c *conn) streamKeys(line *longLine, like *command) {
	for key := line.next(); key != nil; key = line.next() {
		if len(key) > maxKey {
			c.say(errBadFormat.line())
			c.items = itemsReply{}
			return
		}
		if !c.submitKey(key, like) {
			return
		}
	}
	if c.runQueued(); !c.over && line.err == nil {
		c.endItems()
		c.flushIfFull()
	}
}

// next returns the next field, or nil at the end. It is valid until more is read or written.
func (l *longLine) next() []byte {
	c := l.c
	for !l.ended {
		unread := c.nextBytes()
		i := bytes.IndexAny(unread, " \n")
		if i < 0 {
			l.readMore()
			continue
		}
		c.next += i + 1
		field := unread[:i]
		if l.ended = unread[i] == '\n'; l.ended {
			field = bytes.TrimSuffix(field, []byte("\r"))
		}
		if len(field) > 0 {
			return field
		}
	}
	return nil
}

// readMore is called when the buffer has no whole field.
func (l *longLine) readMore() {
	if len(l.c.nextBytes()) == maxLine {
		l.refuse()
		return
	}
	l.c.compact()
	l.err = l.c.fill()
	l.ended = l.err != nil
}

// refuse ends the connection, because the line may never end.
func (l *longLine) refuse() {
	if l.err == nil {
		l.c.isMidLine = false
		l.ended, l.err = true, l.c.refuse(errLineTooLong.text)
	}
}

// fill reads until the buffer is full or the end of the line has arrived.
func (c *conn) fill() error {
	if err := c.SetReadDeadline(time.Now().Add(transferTime(len(c.in) - c.end))); err != nil {
		return err
	}
	for c.isMidLine && c.end < len(c.in) {
		n, err := c.Read(c.in[c.end:])
		if err != nil {
			return err
		}
		c.isMidLine = bytes.IndexByte(c.in[c.end:c.end+n], '\n') < 0
		c.end += n
	}
	return nil
}

// holdRestOfLine reads until the end of a long line has arrived, or there is no more room.
func (c *conn) holdRestOfLine() error {
	for c.isMidLine && c.makeRoom() {
		if err := c.fill(); err != nil {
			return err
		}
	}
	return nil
}

// makeRoom makes room in the buffer behind what is unread. It returns false if it cannot.
func (c *conn) makeRoom() bool {
	switch length := len(c.in); {
	case c.end < length:
	case c.next >= length/2: // for less, each write would move the whole buffer
		c.compact()
	case length < maxHeldLine && c.server.arriving.take(length):
		c.borrowed += length
		c.in = append(make([]byte, 0, 2*length), c.in...)[:2*length]
		c.compact()
	default:
		return false
	}
	return true
}
