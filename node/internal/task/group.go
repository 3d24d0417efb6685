// Package task runs goroutines that have an owner, and loops that run in parallel. It also has the
// small types that goroutines share.
package task

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Group is the goroutines of one owner. The zero value is ready to use. Its methods may be called
// concurrently.
type Group struct {
	// Parent, if not nil, owns the goroutines as well: it waits for them, and may refuse them.
	Parent *Group

	mu      sync.Mutex // guards following
	running int
	idle    chan struct{} // nil until Close; closed once nothing runs any more
}

// Go runs f in a goroutine. It returns false, and runs nothing, if the group or its parent is
// closed.
func (g *Group) Go(f func()) bool {
	if !g.begin() {
		return false
	}
	go func() {
		defer g.end()
		f()
	}()
	return true
}

// Do is Go on the caller's goroutine.
func (g *Group) Do(f func()) bool {
	if !g.begin() {
		return false
	}
	defer g.end()
	f()
	return true
}

// begin counts a goroutine in the group and in its parents, unless one of them is closed.
func (g *Group) begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.idle != nil || g.Parent != nil && !g.Parent.begin() {
		return false
	}
	g.running++
	return true
}

func (g *Group) end() {
	if g.Parent != nil {
		defer g.Parent.end()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	if g.idle != nil && g.running == 0 {
		close(g.idle)
	}
}

// Close refuses new goroutines, and waits for those that run until none is left or the time is up.
// It returns how many still run. It must be called once.
func (g *Group) Close(timeout time.Duration) (running int) {
	g.mu.Lock()
	g.idle = make(chan struct{})
	if g.running == 0 {
		close(g.idle)
	}
	g.mu.Unlock()
	select {
	case <-g.idle:
	case <-time.After(timeout):
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.running
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Signal makes a channel of capacity 1 hold an element. It does not block.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// MaxParallel is how many calls of Each run at a time.
const MaxParallel = 64

// Each calls do with 0 to n-1, MaxParallel at a time, and returns when all calls have.
func Each(n int, do func(i int)) { EachUpTo(MaxParallel, n, do) }

// EachUpTo is Each with at most so many calls at a time. A single call runs on the caller's
// goroutine.
func EachUpTo(most, n int, do func(i int)) {
	switch n {
	case 0:
		return
	case 1:
		do(0)
		return
	}
	var all errgroup.Group
	all.SetLimit(most)
	for i := range n {
		all.Go(func() error { do(i); return nil })
	}
	_ = all.Wait() // no call fails
}
