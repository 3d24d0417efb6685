package limit

import (
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"unsafe"
)

type kind byte

const (
	kindGet     kind = iota
	kindSet          // with an empty value, it removes the key
	kindReply        // to a Get or a Set
	kindLoan         // a reply to a Get, whose value the member may keep
	kindRevoke       // ends a loan
	kindRevoked      // answers a revocation
)

// frame is a message. The key and the value of one that was read lie in the reader's buffer.
type frame struct {
	kind   kind
	number uint32 // the ID of a call; with kindRevoked, the hits of the copy
	key    string
	value  []byte
}

const (
	headerBytes = 1 + 4 + 2 + 4 // the kind, the number, and the lengths of the key and the value
	readBytes   = 128 << 10     // the least room for a read
)

func (f frame) appendTo(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(append(b, byte(f.kind)), f.number)
	b = binary.LittleEndian.AppendUint16(b, uint16(len(f.key)))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(f.value)))
	return append(append(b, f.key...), f.value...)
}

// parse calls handle for each whole frame in b, and returns the rest.
func parse(b []byte, handle func(frame)) (rest []byte) {
	for len(b) >= headerBytes {
		keyEnd := headerBytes + int(binary.LittleEndian.Uint16(b[5:]))
		end := keyEnd + int(binary.LittleEndian.Uint32(b[7:]))
		if len(b) < end {
			break
		}
		key := unsafe.String(unsafe.SliceData(b[headerBytes:]), keyEnd-headerBytes)
		handle(frame{kind(b[0]), binary.LittleEndian.Uint32(b[1:]), key, b[keyEnd:end]})
		b = b[end:]
	}
	return b
}

// conn is the connection with another member. It carries all frames in both directions.
type conn struct {
	member     int // the number of the other member
	socket     net.Conn
	raw        syscall.RawConn
	goroutines *sync.WaitGroup

	mu      sync.Mutex // guards the following
	queued  []byte
	writing bool
	calls   []*call  // by their IDs
	freeIDs []uint32 // of calls

	// Only the goroutine that has set writing uses these.
	batch    []byte
	written  int              // bytes of batch
	tryWrite func(fd uintptr) // is made once, because it escapes
}

func newConn(socket net.Conn, member int, goroutines *sync.WaitGroup) (*conn, error) {
	raw, err := socket.(*net.TCPConn).SyscallConn()
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	c := &conn{member: member, socket: socket, raw: raw, goroutines: goroutines}
	c.tryWrite = func(fd uintptr) { c.written, _ = transfer(syscall.SYS_WRITE, fd, c.batch) }
	return c, nil
}

// transfer reads or writes a socket. That never blocks, so the scheduler need not know of it, and
// does not wake its monitor thread.
func transfer(trap, fd uintptr, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	return max(0, int(n)), errno
}

// read calls handle for each frame, and idle before it waits for more, until the connection ends.
func (c *conn) read(handle func(frame), idle func()) {
	buffer := make([]byte, 0, 2*readBytes)
	_ = c.raw.Read(func(fd uintptr) (ended bool) { // its only error is that of a closed socket
		for {
			buffer = slices.Grow(buffer, readBytes)
			room := buffer[len(buffer):cap(buffer)]
			n, errno := transfer(syscall.SYS_READ, fd, room)
			if n == 0 && errno != syscall.EAGAIN {
				return true
			}
			buffer = append(buffer[:0], parse(buffer[:len(buffer)+n], handle)...)
			if n < len(room) { // the socket is empty, so another read would be in vain
				idle()
				return false
			}
		}
	})
}

// queue adds a frame to those that the next flush writes.
func (c *conn) queue(f frame) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queued = f.appendTo(c.queued)
}

// request queues a frame that has a reply.
func (c *conn) request(k kind, key string, value []byte) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := uint32(len(c.calls))
	if last := len(c.freeIDs) - 1; last >= 0 {
		id, c.freeIDs = c.freeIDs[last], c.freeIDs[:last]
	} else {
		c.calls = append(c.calls, nil)
	}
	c.calls[id] = newCall(key)
	c.queued = frame{k, id, key, value}.appendTo(c.queued)
	return c.calls[id]
}

// takeCall returns the call that a reply is for, and frees its ID.
func (c *conn) takeCall(id uint32) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.freeIDs = append(c.freeIDs, id)
	return c.calls[id]
}

// flush writes the queued frames, or leaves them to the goroutine that is writing. It never waits
// for room in the socket, because two readers that did would wait for each other.
func (c *conn) flush() {
	c.mu.Lock()
	for len(c.queued) > 0 && !c.writing {
		c.batch, c.queued, c.writing = c.queued, c.batch[:0], true
		c.mu.Unlock()
		if err := c.raw.Control(c.tryWrite); err != nil {
			return
		}
		if c.written < len(c.batch) {
			c.goroutines.Go(c.finishBatch)
			return
		}
		c.mu.Lock()
		c.writing = false
	}
	c.mu.Unlock()
}

// finishBatch writes what did not fit into the socket.
func (c *conn) finishBatch() {
	if _, err := c.socket.Write(c.batch[c.written:]); err != nil {
		return
	}
	c.mu.Lock()
	c.writing = false
	c.mu.Unlock()
	c.flush()
}
