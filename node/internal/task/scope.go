// Package task runs goroutines that have an owner, and loops that run in parallel. It also has the
// small types that goroutines share.
package task

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/workers"
)

// Scope tracks the goroutines of one owner. The zero value is ready to use. Its methods may be
// called concurrently.
type Scope struct {
	// Parent, if not nil, owns the goroutines as well: it waits for them, and may refuse them.
	Parent *Scope

	// Workers runs the functions of Go, also for the Scope's children. Close stops it.
	Workers workers.Pool

	mu      sync.Mutex // guards following
	running int
	idle    chan struct{} // nil until Close; closed once nothing runs any more
}

// Go runs f in a goroutine. It returns false, and runs nothing, if the group or its parent is
// closed.
func (s *Scope) Go(f func()) bool {
	if !s.begin() {
		return false
	}
	root := s
	for root.Parent != nil {
		root = root.Parent
	}
	return root.Workers.Go(func() {
		defer s.end()
		f()
	})
}

// Do is Go on the caller's goroutine.
func (s *Scope) Do(f func()) bool {
	if !s.begin() {
		return false
	}
	defer s.end()
	f()
	return true
}

// begin counts a goroutine in the group and in its parents, unless one of them is closed.
func (s *Scope) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idle != nil || s.Parent != nil && !s.Parent.begin() {
		return false
	}
	s.running++
	return true
}

func (s *Scope) end() {
	if s.Parent != nil {
		defer s.Parent.end()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	if s.idle != nil && s.running == 0 {
		close(s.idle)
	}
}

// Close refuses new goroutines, and waits for those that run until none is left or the time is up.
// It returns how many still run. It must be called once.
func (s *Scope) Close(timeout time.Duration) (running int) {
	defer s.Workers.Stop()
	s.mu.Lock()
	s.idle = make(chan struct{})
	if s.running == 0 {
		close(s.idle)
	}
	s.mu.Unlock()
	select {
	case <-s.idle:
	case <-time.After(timeout):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running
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

// EachUpTo is Each with at most so many calls at a time. The caller's goroutine makes calls too.
// Each goroutine starts the next one, so calls that do not block need only a few.
func EachUpTo(most, n int, do func(i int)) {
	if n <= 1 {
		for i := range n {
			do(i)
		}
		return
	}
	var begun atomic.Int64
	var others sync.WaitGroup
	defer others.Wait()
	var work func(more int)
	work = func(more int) {
		for i := int(begun.Add(1)) - 1; i < n; i = int(begun.Add(1)) - 1 {
			if more > 0 && i < n-1 {
				rest := more - 1
				others.Go(func() { work(rest) })
				more = 0
			}
			do(i)
		}
	}
	work(most - 1)
}
