package serve

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxQueuedBytes limits the log lines that wait. As many more may be in the hands of the
	// goroutine that writes them.
	maxQueuedBytes = 2 << 20

	// atomicWriteBytes is the longest write to a pipe that Linux never mixes with those of other
	// processes.
	atomicWriteBytes = 4096

	// outputWait limits each wait for the reader of standard output or standard error.
	outputWait = 2 * time.Second
)

// TryOutput calls write, which may block because nobody reads the output. It waits for write for at
// most two seconds. After that, write goes on until it returns or the process ends.
func TryOutput(write func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		write()
	}()
	awaitOutput(done)
}

// awaitOutput waits until done is closed, but at most outputWait.
func awaitOutput(done <-chan struct{}) {
	late := time.NewTimer(outputWait)
	defer late.Stop()
	select {
	case <-done:
	case <-late.C:
	}
}

// logQueue is a writer for log lines that never blocks, so that a stalled reader cannot stop the
// node. It drops and counts the lines that it has no room for. It is safe for concurrent use.
type logQueue struct {
	out        io.Writer
	notice     func(dropped uint64) []byte // returns the line that reports dropped lines
	dropped    atomic.Uint64               // lines since the start
	unreported uint64                      // dropped lines; only run may use it

	mu      sync.Mutex // guards the fields below
	changed sync.Cond  // of mu
	next    *logBatch  // nil if no line waits
	last    *logBatch  // the newest batch, which may be written already; nil before the first
	closed  bool
}

// logBatch is the lines that arrived while those before were written.
type logBatch struct {
	lines   [][]byte
	bytes   int
	dropped uint64        // lines that had no room
	written chan struct{} // closed when the lines are written
}

// newLogQueue returns a queue that writes to out. The caller must call close.
func newLogQueue(out io.Writer, notice func(dropped uint64) []byte) *logQueue {
	q := &logQueue{out: out, notice: notice}
	q.changed.L = &q.mu
	go q.run() // ends after close, or with the process if out blocks
	return q
}

// Write implements io.Writer. Each call must have one whole line of the log.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next == nil {
		q.next = &logBatch{written: make(chan struct{})}
		q.last = q.next
		q.changed.Signal()
	}
	if b := q.next; b.bytes < maxQueuedBytes {
		b.lines, b.bytes = append(b.lines, bytes.Clone(line)), b.bytes+len(line)
	} else {
		b.dropped++
		q.dropped.Add(1)
	}
	return len(line), nil
}

// flush waits until the lines so far are written, but at most outputWait.
func (q *logQueue) flush() {
	q.mu.Lock()
	last := q.last
	q.mu.Unlock()
	if last != nil {
		awaitOutput(last.written)
	}
}

// close flushes the queue. Later lines may be lost.
func (q *logQueue) close() {
	q.flush()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Signal()
}

func (q *logQueue) run() {
	for b := q.take(); b != nil; b = q.take() {
		q.writeLines(b.lines)
		b.lines = nil // last keeps the batch
		q.unreported += b.dropped
		q.report()
		close(b.written)
	}
}

// take waits for the next batch. It returns nil if the queue is closed.
func (q *logQueue) take() *logBatch {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.next == nil && !q.closed {
		q.changed.Wait()
	}
	b := q.next
	q.next = nil
	return b
}

// writeLines writes several lines at once, so that it keeps up with many goroutines that log. Lines
// whose write fails, for example on a full disk, count as dropped.
func (q *logQueue) writeLines(lines [][]byte) {
	for len(lines) > 0 {
		text, n := lines[0], 1
		for ; n < len(lines) && len(text)+len(lines[n]) <= atomicWriteBytes; n++ {
			text = append(text, lines[n]...)
		}
		if _, err := q.out.Write(text); err != nil {
			q.dropped.Add(uint64(n))
			q.unreported += uint64(n)
		}
		lines = lines[n:]
	}
}

// report writes how many lines were dropped since the last report, if there are any.
func (q *logQueue) report() {
	if q.unreported == 0 {
		return
	}
	if _, err := q.out.Write(q.notice(q.unreported)); err == nil {
		q.unreported = 0
	}
}
