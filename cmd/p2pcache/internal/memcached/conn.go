package memcached

import (
	"bytes"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// readBytes is the length of the buffer that commands arrive in.
	readBytes = 16 << 10

	// flushBytes is how many bytes of replies are written at once, even if more follow.
	flushBytes = 64 << 10

	// copiedBytes is the length from which on a value is written as it is, instead of being copied
	// behind the other replies.
	copiedBytes = 16 << 10

	// maxKept is the capacity of the largest buffer for replies that is kept.
	maxKept = 2 * flushBytes

	// maxLine is the length of the longest line that is read as a whole. Only a get may be longer:
	// see stream.go.
	maxLine = readBytes

	// A client must send the rest of a command, and read replies, within the grace or at this rate
	// in bytes per second. These limits are those of requests in HTTP.
	grace       = 10 * time.Second
	minRate     = 64 << 10
	maxTransfer = 5 * time.Minute
)

// workspace is the memory that a connection needs to answer commands. An idle connection has none.
type workspace struct {
	in     []byte // what has arrived
	out    []byte // replies that are yet to be written
	fields [][]byte
	keys   []string
	names  *strings.Builder // the memory of keys as strings
	vector [2][]byte        // for net.Buffers

	decoded command // the one that a codec fills in
	queue   queue
	items   itemsReply
}

var workspaces = sync.Pool{New: func() any {
	return &workspace{in: make([]byte, readBytes), names: new(strings.Builder), queue: queue{written: make(map[string]struct{})}}
}}

// conn is the connection of a client. Only its own goroutine may use it, except for the methods
// that say otherwise.
type conn struct {
	net.Conn
	plain  net.Conn // below TLS; otherwise the same as Conn
	server *Server
	socket *socket // nil with TLS
	*counts

	deferred *command // a quiet get whose error is yet to be reported; usually nil

	// waitingSince is the Unix time in ns since which the connection is idle. It is 0 while there
	// is something to do.
	waitingSince atomic.Int64

	openedAt  int64       // Unix time in ns
	isAllowed atomic.Bool // the client has shown the token, or needs none
	authTimer *time.Timer // ends the connection unless it is allowed in time; may be nil

	// token is the one with which the client has last logged in. It is nil if it needs none.
	token atomic.Pointer[string]

	decode func(*conn) error // reads and submits one command; nil until the client has sent a byte

	*workspace           // nil while the connection is idle
	next, end      int   // in[next:end] has arrived, and is yet to be decoded
	borrowed       int   // bytes of the server's budget that the buffer takes
	isMidLine      bool  // a long get is being answered, and the end of its line is yet to arrive
	mayBeTail      bool  // the next line arrived with a key or value, and may be a part of it
	over           bool  // no more commands are run or answered
	writeErr       error // of the write that failed; nothing is written after it
	mustWriteUntil time.Time
	early          earlyFlush
}

func newConn(s *Server, accepted net.Conn, counts *counts) *conn {
	c := &conn{Conn: accepted, plain: accepted, server: s, counts: counts, openedAt: time.Now().UnixNano()}
	c.socket = newSocket(c)
	c.waitingSince.Store(c.openedAt)
	if s.cfg.NeedsToken != nil && s.cfg.NeedsToken(accepted) {
		c.authTimer = time.AfterFunc(authTimeout, c.abort)
	} else {
		c.allow()
	}
	return c
}

// serve answers commands until the client or the server ends the connection.
func (c *conn) serve() {
	for !c.over && c.awaitCommand() == nil && c.decode(c) == nil && !c.server.closing.Load() {
	}
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	if c.workspace != nil {
		_ = c.catchUp() // the connection ends in any case
		c.release()
	}
}

// quit ends the connection after all earlier commands.
func (c *conn) quit() {
	c.runQueued()
	c.over = true
}

// awaitCommand returns when at least one byte of the next command is in the buffer.
func (c *conn) awaitCommand() error {
	if c.workspace != nil {
		c.readAhead()
	}
	if c.next < c.end {
		return nil
	}
	return c.await()
}

// readAhead refills a buffer that was full, without waiting. So a run of commands does not end with
// the buffer.
func (c *conn) readAhead() {
	if c.socket != nil && len(c.queue.commands) > 0 && c.end == len(c.in) && c.next > len(c.in)/2 {
		c.compact()
		c.end += c.readNow()
	}
}

var errLineTooLong = invalid("line too long")

// readLine returns the next line without its end. It is valid until the next call. With
// errLineTooLong, the line stays unread.
func (c *conn) readLine() ([]byte, error) {
	if line, ok := c.cutLine(0); ok {
		return line, nil
	}
	return c.awaitLine()
}

// nextBytes returns what is unread, up to the length of a line.
func (c *conn) nextBytes() []byte { return c.in[c.next:min(c.end, c.next+maxLine)] }

// cutLine returns the next line if all of it has arrived. searched bytes are known to have no end
// of a line.
func (c *conn) cutLine(searched int) (line []byte, ok bool) {
	unread := c.nextBytes()
	i := bytes.IndexByte(unread[searched:], '\n')
	if i < 0 {
		return nil, false
	}
	c.next += searched + i + 1
	return bytes.TrimSuffix(unread[:searched+i], []byte("\r")), true
}

// awaitLine reads the rest of a line of which a part has arrived.
func (c *conn) awaitLine() (line []byte, err error) {
	err = c.within(maxLine, func() error {
		for ok := false; !ok; {
			searched := c.end - c.next
			if searched >= maxLine {
				return errLineTooLong
			}
			c.compact()
			n, err := c.Read(c.in[c.end:])
			if err != nil {
				return err
			}
			c.end += n
			line, ok = c.cutLine(searched)
		}
		return nil
	})
	return line, err
}

// compact moves what is unread to the front of the buffer.
func (c *conn) compact() {
	if c.next > 0 {
		c.end = copy(c.in, c.in[c.next:c.end])
		c.next = 0
	}
}

// readInPlace returns the next length bytes, which must fit into the buffer. They are valid until
// more is read.
func (c *conn) readInPlace(length int) (data []byte, err error) {
	if missing := length - (c.end - c.next); missing > 0 {
		c.compact()
		err = c.within(length, func() error {
			n, err := io.ReadAtLeast(c.Conn, c.in[c.end:], missing)
			c.end += n
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	c.next += length
	return c.in[c.next-length : c.next], nil
}

// await waits for the next command, without a limit of time.
func (c *conn) await() error {
	if c.workspace != nil {
		if err := c.catchUp(); err != nil {
			return err
		}
		c.release()
	}
	c.waitingSince.Store(time.Now().UnixNano())
	defer c.waitingSince.Store(0)
	if c.server.closing.Load() {
		return net.ErrClosed
	}
	if err := c.readFirst(); err != nil {
		return err
	}
	if c.decode != nil {
		return nil
	}
	return c.chooseProtocol()
}

// readFirst reads the beginning of a command into a new workspace.
func (c *conn) readFirst() error {
	if c.socket != nil {
		err := c.readNext()
		if err == nil && c.end == 0 {
			err = io.EOF
		}
		return err
	}
	var first [1]byte
	if _, err := io.ReadFull(c.Conn, first[:]); err != nil {
		return err
	}
	c.acquire()
	c.in[0], c.end = first[0], 1
	return nil
}

// acquire gives the connection a workspace.
func (c *conn) acquire() { c.workspace = workspaces.Get().(*workspace) }

// release gives the workspace back.
func (c *conn) release() {
	w := c.workspace
	if w == nil {
		return
	}
	if c.borrowed > 0 {
		w.in, w.fields = make([]byte, readBytes), nil
		c.server.arriving.giveBack(c.borrowed)
		c.borrowed = 0
	}
	if cap(w.out) > maxKept {
		w.out = nil
	}
	w.out, w.decoded, w.items = w.out[:0], command{}, itemsReply{}
	c.workspace, c.next, c.end = nil, 0, 0
	workspaces.Put(w)
}

// within runs read, which may take as long as length bytes may need.
func (c *conn) within(length int, read func() error) error {
	if err := c.catchUp(); err != nil {
		return err
	}
	if err := c.SetReadDeadline(time.Now().Add(transferTime(length))); err != nil {
		return err
	}
	if err := read(); err != nil {
		return err
	}
	c.clearReadDeadline()
	return nil
}

// clearReadDeadline fails only if the connection has ended. The next read reports that, so that the
// commands that have arrived are still run.
func (c *conn) clearReadDeadline() { _ = c.SetReadDeadline(time.Time{}) }

func transferTime(length int) time.Duration {
	return min(grace+time.Duration(length)*time.Second/minRate, maxTransfer)
}

// skip drops the next length bytes.
func (c *conn) skip(length int) error {
	n := min(length, c.end-c.next)
	c.next += n
	if n == length {
		return nil
	}
	return c.within(length, func() error {
		_, err := io.CopyN(io.Discard, c.Conn, int64(length-n))
		return err
	})
}

// name returns a key, or other short text, as a string. Many of them share an allocation.
func (c *conn) name(key []byte) string {
	if c.names.Cap()-c.names.Len() < len(key) {
		c.names = new(strings.Builder)
		c.names.Grow(max(namesBytes, len(key)))
	}
	from := c.names.Len()
	c.names.Write(key)
	return c.names.String()[from:]
}

// namesBytes is the length of an allocation for keys. Someone who keeps one key keeps all of it.
const namesBytes = 4 << 10

// endIfWaiting ends the connection if it waits for a command. A command that has just arrived is
// still answered. Any goroutine may call it after closing was set.
func (c *conn) endIfWaiting() {
	if c.waitingSince.Load() != 0 {
		_ = c.plain.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection has ended
	}
}

// abort closes the connection without TLS's close message, which could block. Any goroutine may
// call it.
func (c *conn) abort() { c.plain.Close() }
