package order

import (
	"context"
	"slices"
	"sync"
)

// queue lets the writes of a key take turns, in the order of their arrival. The zero value is ready
// to use. Its methods may be called concurrently.
type queue struct {
	mu sync.Mutex // guards waiting

	// waiting has an element for each key whose turn is taken. A write gets the turn when its
	// channel is closed.
	waiting map[string][]chan struct{}
}

// await waits for the turn of a key. The caller has it until it calls done. await returns false if
// ctx has ended during the wait.
func (q *queue) await(ctx context.Context, key string) bool {
	turn := q.join(key)
	if turn == nil {
		return true
	}
	select {
	case <-turn:
		return true
	case <-ctx.Done():
		return !q.leave(key, turn)
	}
}

// join returns nil if the caller gets the turn at once.
func (q *queue) join(key string) (turn chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting == nil {
		q.waiting = make(map[string][]chan struct{})
	}
	others, taken := q.waiting[key]
	if taken {
		turn = make(chan struct{})
		others = append(others, turn)
	}
	q.waiting[key] = others
	return turn
}

// leave ends a wait. It returns false if the caller has just got the turn.
func (q *queue) leave(key string, turn chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting[key], turn)
	if i >= 0 {
		q.waiting[key] = slices.Delete(q.waiting[key], i, i+1)
	}
	return i >= 0
}

// done gives the turn of a key to the next write.
func (q *queue) done(key string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if others := q.waiting[key]; len(others) > 0 {
		close(others[0])
		q.waiting[key] = others[1:]
	} else {
		delete(q.waiting, key)
	}
}
