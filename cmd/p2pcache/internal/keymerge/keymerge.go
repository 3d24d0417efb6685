// Package keymerge joins the sorted keys of several members into one list.
package keymerge

import (
	"bytes"
	"container/heap"
	"context"
	"sync"
)

// maxFetches limits how many pages are fetched at a time.
const maxFetches = 16

// Fetch returns a page of a member's sorted keys, and the from of its next page. That is empty for
// the first page, and after the last. Fetch is called concurrently for different members.
type Fetch func(ctx context.Context, member int, from []byte) (keys [][]byte, next []byte)

// Run calls emit with the keys of all members in order, once for each key. It keeps two pages of
// each member in memory. It ends early if emit fails or ctx ends.
func Run(ctx context.Context, members int, fetch Fetch, emit func(key []byte) error) error {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all, slots := make([]*list, members), make(chan struct{}, maxFetches)
	for i := range all {
		all[i] = &list{pages: make(chan [][]byte)}
		fetching.Go(func() { all[i].fill(ctx, i, fetch, slots) })
	}
	var open lists
	for _, l := range all {
		if l.await() {
			heap.Push(&open, l)
		}
	}
	var last []byte
	for first := true; len(open) > 0 && ctx.Err() == nil; first = false {
		l := open[0]
		if key := l.keys[0]; first || !bytes.Equal(key, last) {
			if err := emit(key); err != nil {
				return err
			}
			last = key
		}
		if l.keys = l.keys[1:]; l.await() {
			heap.Fix(&open, 0)
		} else {
			heap.Pop(&open)
		}
	}
	return ctx.Err()
}

// list is the keys of one member.
type list struct {
	keys  [][]byte      // the rest of the present page
	pages chan [][]byte // closed after the last page
}

func (l *list) fill(ctx context.Context, member int, fetch Fetch, slots chan struct{}) {
	defer close(l.pages)
	var keys [][]byte
	var from []byte
	for more := true; more && ctx.Err() == nil; more = len(from) > 0 {
		slots <- struct{}{}
		keys, from = fetch(ctx, member, from)
		<-slots
		select {
		case l.pages <- keys:
		case <-ctx.Done():
		}
	}
}

// await waits until the list has a key, and returns false at its end.
func (l *list) await() bool {
	for open := true; open && len(l.keys) == 0; {
		l.keys, open = <-l.pages
	}
	return len(l.keys) > 0
}

// lists implements heap.Interface. The list with the smallest key is first.
type lists []*list

func (h *lists) Len() int           { return len(*h) }
func (h *lists) Less(i, j int) bool { return bytes.Compare((*h)[i].keys[0], (*h)[j].keys[0]) < 0 }
func (h *lists) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *lists) Push(l any)         { *h = append(*h, l.(*list)) }

func (h *lists) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
