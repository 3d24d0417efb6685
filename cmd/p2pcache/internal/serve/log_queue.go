package serve

import (
	"bytes"
	"io"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/logqueue"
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
	select {
	case <-done:
	case <-time.After(outputWait):
	}
}

// logQueue is a writer for log lines that never blocks, so that a stalled reader cannot stop the
// node. It drops and counts the lines that do not fit. It is safe for concurrent use.
type logQueue struct {
	queue      *logqueue.Queue[[]byte]
	out        io.Writer
	notice     func(dropped uint64) []byte // returns the line that reports dropped lines
	dropped    atomic.Uint64               // lines since the start
	unreported uint64                      // dropped lines; only writeBatch may use it
}

// newLogQueue returns a queue that writes to out. The caller must call flush before it exits.
func newLogQueue(out io.Writer, notice func(dropped uint64) []byte) *logQueue {
	q := &logQueue{out: out, notice: notice}
	q.queue = logqueue.New(maxQueuedBytes, q.writeBatch)
	return q
}

// Write implements io.Writer. Each call must have one whole line of the log.
func (q *logQueue) Write(line []byte) (int, error) {
	if !q.queue.Add(bytes.Clone(line), len(line)) {
		q.dropped.Add(1)
	}
	return len(line), nil
}

// flush waits until the lines so far are written, but at most outputWait.
func (q *logQueue) flush() { q.queue.Flush(outputWait) }

func (q *logQueue) writeBatch(lines [][]byte, dropped int) {
	q.writeLines(lines)
	q.unreported += uint64(dropped)
	q.report()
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
