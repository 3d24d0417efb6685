package session

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/rawsocket"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// maxQueued is how many bytes may be queued before senders have to wait.
	maxQueued = 1 << 20

	// flushBytes is how many queued bytes are written at once, even if more replies are about to
	// follow.
	flushBytes = 128 << 10

	// maxDeferred is how many frames wait for a round at most. If hundreds of callers all waited
	// for one write, the member would be idle while they run, and they while it answers.
	maxDeferred = 64

	// maxKeptBuffer is the capacity of the largest buffer that is kept for the next frames.
	maxKeptBuffer = 256 << 10

	// maxFlushes is how often in a row a sender writes what others have queued in the meantime.
	// After that, the coalescer's own goroutine takes over.
	maxFlushes = 4
)

// errConnEnded means that the connection ended before a frame was queued.
var errConnEnded = errors.New("connection closed")

// coalescer merges the frames that many goroutines send on one connection into few writes. A
// goroutine that flushes writes the frames of all others too. No sender blocks on the network: if
// the socket does not take everything at once, the coalescer's own goroutine writes the rest.
type coalescer struct {
	conn      net.Conn      // beneath TLS, if secure is set
	secure    *tlsconn.Conn // encrypts what is written to conn; may be nil
	rounds    *Rounds
	tryWrite  func([]byte) int // writes as much as the socket takes without blocking
	timeout   time.Duration    // of a write; if zero, none
	unwritten chan []byte      // to the coalescer's goroutine: the rest of a write

	// writer is one of the states below. It changes under mu, except from writing to noWriter.
	writer atomic.Int32

	// Only the goroutine that writes uses these buffers.
	spare        []byte // for the next frames
	spareRecords []byte // for their TLS records

	mu       sync.Mutex // guards the fields below
	queued   []byte     // frames to be written
	due      bool       // a round will flush
	deferred int        // how often a flush was left to a round since the last write
	closed   bool
	room     chan struct{} // closed once there is room; nil if no sender waits
}

// The states of coalescer.writer.
const (
	noWriter    = iota
	writing     // a goroutine is writing, and nobody has flushed since it took its frames
	writingMore // it must look at the queue before it stops
)

func newCoalescer(conn net.Conn, rounds *Rounds, timeout time.Duration) *coalescer {
	c := newPausedCoalescer(rounds, timeout)
	c.resume(conn)
	return c
}

// newPausedCoalescer returns a coalescer that queues frames, and writes none before resume.
func newPausedCoalescer(rounds *Rounds, timeout time.Duration) *coalescer {
	c := &coalescer{rounds: rounds, timeout: timeout, unwritten: make(chan []byte, 1)}
	c.writer.Store(writing)
	return c
}

// resume ends the pause, and writes the frames that were queued to conn.
func (c *coalescer) resume(conn net.Conn) {
	c.mu.Lock()
	if secure, ok := conn.(*tlsconn.Conn); ok {
		c.secure = secure
		conn = secure.Conn
	}
	c.conn, c.tryWrite = conn, rawsocket.TryWriter(conn)
	c.writer.Store(noWriter)
	c.unlockAndFlush()
}

// flush writes the queued frames, unless another goroutine is writing already.
func (c *coalescer) flush() {
	c.mu.Lock()
	c.due = false
	c.unlockAndFlush()
}

// flushSoon is flush, unless more frames are likely to follow. Then it leaves that to the next
// round: one write for all is cheaper than one each. more says that the caller knows of some.
func (c *coalescer) flushSoon(more bool) {
	c.mu.Lock()
	c.unlockAndFlushSoon(more)
}

// unlockAndFlushSoon is flushSoon for a caller that has locked mu.
func (c *coalescer) unlockAndFlushSoon(more bool) {
	if len(c.queued) == 0 || len(c.queued) >= flushBytes || c.deferred >= maxDeferred || !more && !c.rounds.isBusy() {
		c.unlockAndFlush()
		return
	}
	wasDue := c.due
	c.due = true
	c.deferred++
	if c.mu.Unlock(); !wasDue {
		c.rounds.add(c)
	}
}

// flushAbove flushes if more than so many bytes are queued.
func (c *coalescer) flushAbove(bytes int) {
	c.mu.Lock()
	if len(c.queued) <= bytes {
		c.mu.Unlock()
		return
	}
	c.unlockAndFlush()
}

// unlockAndFlush is flush for a caller that has locked mu.
func (c *coalescer) unlockAndFlush() {
	if len(c.queued) == 0 || c.closed || c.writer.Swap(writingMore) != noWriter {
		c.mu.Unlock()
		return
	}
	if !c.writeNow(c.unlockAndTake()) || c.writer.CompareAndSwap(writing, noWriter) {
		return
	}
	for range maxFlushes {
		if frames := c.takeQueued(); frames == nil || !c.writeNow(frames) {
			return
		}
	}
	c.unwritten <- nil
}

// writeNow writes frames without blocking, and reports whether the socket took them all. Otherwise
// the coalescer's own goroutine is the writer from now on.
func (c *coalescer) writeNow(frames []byte) bool {
	if n := c.tryWrite(frames); n < len(frames) {
		c.unwritten <- frames[n:]
		return false
	}
	c.recycle(frames)
	return true
}

// takeQueued returns the queued frames to the writer, as they go to the socket. If there are none,
// it returns nil, and the caller is not the writer any more.
func (c *coalescer) takeQueued() []byte {
	c.mu.Lock()
	return c.unlockAndTake()
}

// unlockAndTake is takeQueued for a caller that has locked mu.
func (c *coalescer) unlockAndTake() []byte {
	if len(c.queued) == 0 || c.closed {
		c.writer.Store(noWriter)
		c.mu.Unlock()
		return nil
	}
	c.writer.Store(writing)
	frames := c.queued
	c.queued, c.spare, c.deferred = c.spare, nil, 0
	if c.room != nil {
		close(c.room)
		c.room = nil
	}
	c.mu.Unlock()
	if c.secure != nil {
		return c.encrypt(frames)
	}
	return frames
}

// encrypt returns the TLS records for frames, whose buffer will hold the next records. The result
// is never nil.
func (c *coalescer) encrypt(frames []byte) []byte {
	if c.spareRecords == nil {
		c.spareRecords = []byte{}
	}
	records := c.secure.Seal(c.spareRecords, frames)
	c.spareRecords = nil
	if cap(frames) <= maxKeptBuffer {
		c.spareRecords = frames[:0]
	}
	return records
}

// recycle keeps the buffer of written frames for later ones.
func (c *coalescer) recycle(frames []byte) {
	if cap(frames) <= maxKeptBuffer {
		c.spare = frames[:0]
	}
}

// run is the coalescer's own goroutine. It writes what senders could not write without blocking,
// until done is closed or a write fails.
func (c *coalescer) run(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case rest := <-c.unwritten:
			if !c.writeRest(rest) {
				c.conn.Close() // the connection's reader notices
				return
			}
		}
	}
}

// writeRest writes rest, and then all frames that are queued until the queue is empty. It reports
// whether all writes succeeded.
func (c *coalescer) writeRest(rest []byte) bool {
	if rest == nil { // a sender gave up after maxFlushes, with nothing left over
		rest = c.takeQueued()
	}
	for ; rest != nil; rest = c.takeQueued() {
		if c.timeout > 0 {
			if c.conn.SetWriteDeadline(time.Now().Add(c.timeout)) != nil {
				return false
			}
		}
		if _, err := c.conn.Write(rest); err != nil {
			return false
		}
		c.recycle(rest)
	}
	return true
}

// idle reports whether nothing is queued or being written.
func (c *coalescer) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queued) == 0 && c.writer.Load() == noWriter
}

// close drops the queued frames, and makes later senders fail.
func (c *coalescer) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.room != nil {
		close(c.room)
		c.room = nil
	}
}

// hasRoom reports whether a frame can be queued without waiting.
func (c *coalescer) hasRoom() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queued) < maxQueued
}

// lockIfRoom is lockWithRoom for a caller that must not wait. It reports whether mu is locked.
func (c *coalescer) lockIfRoom() bool {
	c.mu.Lock()
	if len(c.queued) < maxQueued && !c.closed {
		return true
	}
	c.mu.Unlock()
	return false
}

// lockWithRoom waits until there is room for a frame, and returns with mu locked. The caller must
// queue its frame, unlock mu and flush. If lockWithRoom fails, mu is not locked.
func (c *coalescer) lockWithRoom(ctx context.Context) error {
	for {
		c.mu.Lock()
		if len(c.queued) < maxQueued && !c.closed {
			return nil
		}
		closed, room := c.closed, c.roomLocked()
		c.mu.Unlock()
		if closed {
			return errConnEnded
		}
		c.flush()
		select {
		case <-room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// roomLocked returns a channel that is closed once there is room.
func (c *coalescer) roomLocked() <-chan struct{} {
	if c.room == nil {
		c.room = make(chan struct{})
	}
	return c.room
}

// sendSignal queues a frame with a number, and flushes. It does not wait for room.
func (c *coalescer) sendSignal(k wire.Kind, number uint64) {
	c.mu.Lock()
	c.queued = wire.AppendSignal(c.queued, k, number)
	c.unlockAndFlush()
}
