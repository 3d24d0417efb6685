package handoff

import (
	"sync"
	"time"
)

// Progress says how far a hand-over has come. For the fields, see HandOver in package node.
type Progress struct {
	Running, Leaving bool
	Entries, Seen    int64
	Given, Refused   int64
	Bytes            int64
	Took             time.Duration
}

// progress is the Progress of the last hand-over.
type progress struct {
	mu sync.Mutex // guards following
	Progress
	started time.Time
}

// Progress returns the progress of the last hand-over.
func (m *Manager) Progress() Progress {
	p := &m.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.Running {
		p.Took = time.Since(p.started)
	}
	return p.Progress
}

func (p *progress) update(change func(*progress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(p)
}

func (p *progress) begin(groups []*Rebalancer, leaving bool) {
	first := Progress{Leaving: leaving}
	for _, rb := range groups {
		first.Entries += int64(rb.Store.Raw.Stats().Owned.Entries)
	}
	p.resume(first)
}

// resume continues a hand-over that has come so far.
func (p *progress) resume(from Progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.Progress = from
	p.Running = true
	p.started = time.Now().Add(-from.Took)
}

func (p *progress) end() {
	p.update(func(p *progress) { p.Running, p.Took = false, time.Since(p.started) })
}
