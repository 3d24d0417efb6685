package serve

import (
	"bytes"
	"io"
	"sync"
)

// logHold is a writer that can keep lines back, so that the line about the start comes first. That
// line has addresses which are known only after other lines may have been logged. It is safe for
// concurrent use.
type logHold struct {
	queue io.Writer // neither blocks nor fails

	mu      sync.Mutex // guards the fields below
	holding bool
	lines   [][]byte
}

// begin keeps all lines back until release.
func (h *logHold) begin() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holding = true
}

// Write implements io.Writer. Each call must have one whole line of the log.
func (h *logHold) Write(line []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.holding {
		return h.queue.Write(line)
	}
	h.lines = append(h.lines, bytes.Clone(line))
	return len(line), nil
}

// release writes the lines that were kept back. It is idempotent.
func (h *logHold) release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, line := range h.lines {
		_, _ = h.queue.Write(line)
	}
	h.holding = false
	h.lines = nil
}
