// Package workers runs many short functions concurrently, on few goroutines.
//
// A goroutine for each request is simple, but its stack begins small. Growing and freeing stacks
// then makes concurrent replicated writes cost a fifth more CPU time; BenchmarkBurst isolates that
// cost. The usual pools wake one worker for each function, so a burst still needs as many stacks as
// it has functions.
package workers

import (
	"sync"
)

// Pool runs functions as the go statement does: none waits for another one to return. But functions
// that do not block mostly run one after the other, on a goroutine that has run others before.
//
// Its methods may be called concurrently.
type Pool struct {
	// MaxIdle is how many workers may wait for further functions. Set it before the first use.
	MaxIdle int

	running sync.WaitGroup

	mu     sync.Mutex // guards following
	wake   sync.Cond
	queued []func()
	next   int  // the index of the first one in queued that no worker has taken
	idle   int  // workers that wait for wake
	waking bool // a worker is about to look at the queue; true whenever the queue is not empty
	closed bool
}

// Go runs f. It returns false, and runs nothing, if the pool is closed.
func (p *Pool) Go(f func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.queued = append(p.queued, f)
	p.wakeLocked()
	return true
}

// wakeLocked makes sure that some worker looks at the queue, whatever the running functions do.
func (p *Pool) wakeLocked() {
	switch {
	case p.waking:
	case p.idle > 0:
		p.idle--
		p.wake.Signal()
	default:
		p.wake.L = &p.mu
		p.running.Go(p.work)
	}
	p.waking = true
}

func (p *Pool) work() {
	for f := p.take(true); f != nil; f = p.take(false) {
		f()
	}
}

// take returns the next function, or nil if the worker is to end. woken says that wakeLocked has
// started the worker.
func (p *Pool) take(woken bool) func() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for ; ; woken = true {
		if woken {
			p.waking = false
		}
		if p.next < len(p.queued) {
			return p.popLocked()
		}
		if p.closed || p.idle == p.MaxIdle {
			return nil
		}
		p.idle++
		p.wake.Wait()
	}
}

func (p *Pool) popLocked() (f func()) {
	f, p.queued[p.next] = p.queued[p.next], nil
	if p.next++; p.next < len(p.queued) {
		p.wakeLocked() // f may block
	}
	if p.next > len(p.queued)/2 {
		rest := copy(p.queued, p.queued[p.next:])
		clear(p.queued[rest:])
		p.queued, p.next = p.queued[:rest], 0
	}
	return f
}

// Stop refuses further functions. The workers end once all others have returned.
func (p *Pool) Stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.idle = true, 0
	p.wake.Broadcast()
}

// Close is like Stop, but waits for the workers.
func (p *Pool) Close() {
	p.Stop()
	p.running.Wait()
}
