package order

import (
	"context"
	"sync"
)

// queue lets the writes of a key take turns, in the order of their arrival. The zero value is ready
// to use. Its methods may be called concurrently.
type queue struct {
	mu    sync.Mutex // guards byKey, and the counts of its turns
	byKey map[string]*turn
}

// turn exists while a key has writes.
type turn struct {
	taken  chan struct{} // holds an element while a write has the turn
	writes int           // that have it, or wait for it
}

// await waits for the turn of a key. If ok is true, the caller has it until it calls done. ok is
// false if ctx has ended during the wait.
func (q *queue) await(ctx context.Context, key string) (done func(), ok bool) {
	t, first := q.join(key)
	if !first {
		select {
		case t.taken <- struct{}{}:
		case <-ctx.Done():
			q.leave(key, t)
			return nil, false
		}
	}
	return func() { <-t.taken; q.leave(key, t) }, true
}

// join counts a write. If it is the only one of its key, it gets the turn, and first is true.
func (q *queue) join(key string) (t *turn, first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t = q.byKey[key]; t != nil {
		t.writes++
		return t, false
	}
	if q.byKey == nil {
		q.byKey = make(map[string]*turn)
	}
	t = &turn{taken: make(chan struct{}, 1), writes: 1}
	t.taken <- struct{}{}
	q.byKey[key] = t
	return t, true
}

func (q *queue) leave(key string, t *turn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.writes--; t.writes == 0 {
		delete(q.byKey, key)
	}
}
