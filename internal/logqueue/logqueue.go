// Package logqueue writes log lines in the background. The output of a log may block, like a pipe
// that nobody reads, and a goroutine that holds a lock or a load slot must not block with it.
//
// zerolog's diode writer does not fit: it cannot flush with a timeout, it limits lines rather than
// bytes, it counts dropped lines only once the output moves again, and it needs an io.Writer, which
// an embedder's zerolog.Logger does not expose.
package logqueue

import (
	"sync"
	"time"
)

// Queue is a bounded queue of lines of type L. It is safe for concurrent use. It has a goroutine
// only while lines are pending, so it needs no Close.
type Queue[L any] struct {
	limit int
	write func(lines []L, dropped int)

	mu        sync.Mutex    // guards following
	pending   *batch[L]     // nil if no line is waiting
	flushed   chan struct{} // of the newest batch; nil before the first
	isWriting bool          // whether the goroutine exists
}

// batch is the lines that arrived while the previous batch was written.
type batch[L any] struct {
	lines   []L
	size    int
	dropped int // lines after these, which did not fit
	written chan struct{}
}

// New returns a queue that passes batches of lines to write, in order and one at a time, with the
// number of lines that were dropped after them. A batch is not empty, and takes lines until their
// sizes reach limit. One batch is pending while another is written.
func New[L any](limit int, write func(lines []L, dropped int)) *Queue[L] {
	return &Queue[L]{limit: limit, write: write}
}

// Add queues a line without blocking. It returns false if the queue is full and the line is
// dropped. The size is in the unit of the limit.
func (q *Queue[L]) Add(line L, size int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending == nil {
		q.pending = &batch[L]{written: make(chan struct{})}
		q.flushed = q.pending.written
	}
	b := q.pending
	if b.size >= q.limit {
		b.dropped++
		return false
	}
	b.lines = append(b.lines, line)
	b.size += size
	if !q.isWriting {
		q.isWriting = true
		go q.drain() // ends with the process if the output blocks forever
	}
	return true
}

// Flush waits until the lines so far are written, or until the timeout has passed.
func (q *Queue[L]) Flush(timeout time.Duration) {
	q.mu.Lock()
	flushed := q.flushed
	q.mu.Unlock()
	if flushed == nil {
		return
	}
	select {
	case <-flushed:
	case <-time.After(timeout):
	}
}

func (q *Queue[L]) drain() {
	for b := q.take(); b != nil; b = q.take() {
		q.write(b.lines, b.dropped)
		close(b.written)
	}
}

// take returns the pending batch. If there is none, the goroutine must end.
func (q *Queue[L]) take() *batch[L] {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.pending
	q.pending = nil
	q.isWriting = b != nil
	return b
}
