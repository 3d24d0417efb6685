package task

import "golang.org/x/sync/errgroup"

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
