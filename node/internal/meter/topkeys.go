package meter

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// TopSlots is how many keys are counted at a time. A key with more than one in TopSlots of all
	// Gets always has a slot.
	TopSlots = 256

	// TopWindow is how often counting begins again. What was counted in the window before still
	// counts, so that there is always something to tell.
	TopWindow = 5 * time.Minute
)

// Key names a key.
type Key struct{ Group, Key string }

// Count is how often a key was requested.
type Count struct {
	Key
	Gets uint64
}

// TopKeys counts the Gets of the most requested keys. The zero value is ready to use. Its methods
// may be called concurrently.
type TopKeys struct {
	mu    sync.Mutex // guards following
	began time.Time  // when the window now began
	now   window
	last  window
}

// Add counts some Gets of a key, unless another goroutine does so at this moment: nobody waits.
// A nil TopKeys counts nothing.
func (c *TopKeys) Add(key Key, gets uint64) {
	if c == nil || !c.mu.TryLock() {
		return
	}
	defer c.mu.Unlock()
	c.turnLocked(time.Now())
	c.now.add(key, gets)
}

// Top returns the most requested keys, the first one most, and no more than limit. It also returns
// for how long they were counted.
func (c *TopKeys) Top(limit int) (top []Count, counted time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.began.IsZero() {
		return nil, 0
	}
	c.turnLocked(now)
	sums := make(map[Key]uint64)
	for _, w := range []*window{&c.now, &c.last} {
		for _, s := range w.slots {
			sums[s.key] += s.gets - s.inherited
		}
	}
	for key, gets := range sums {
		if gets > 0 {
			top = append(top, Count{key, gets})
		}
	}
	slices.SortFunc(top, compare)
	counted = now.Sub(c.began)
	if c.last.slots != nil {
		counted += TopWindow
	}
	return top[:min(len(top), limit)], counted
}

// Forget forgets the keys of a group.
func (c *TopKeys) Forget(group string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range []*window{&c.now, &c.last} {
		w.slots = slices.DeleteFunc(w.slots, func(s count) bool { return s.key.Group == group })
		clear(w.index)
		for i, s := range w.slots {
			w.index[s.key] = i
		}
	}
}

// compare orders counts for slices.SortFunc: more Gets come first.
func compare(a, b Count) int {
	return cmp.Or(cmp.Compare(b.Gets, a.Gets), strings.Compare(a.Group, b.Group), strings.Compare(a.Key.Key, b.Key.Key))
}

// turnLocked begins a new window if the present one is over.
func (c *TopKeys) turnLocked(now time.Time) {
	switch age := now.Sub(c.began); {
	case age < TopWindow:
	case age < 2*TopWindow:
		c.last, c.now, c.began = c.now, window{}, c.began.Add(TopWindow)
	default: // the first Get ever, or the first one after a long time
		c.last, c.now, c.began = window{}, window{}, now
	}
}

// window counts by the algorithm Space-Saving (Metwally et al., ICDT 2005). If a key has no slot,
// it takes the one with the fewest Gets, and inherits these. So a frequent key cannot be missed.
type window struct {
	slots []count
	index map[Key]int // of the slots
}

// count is the content of a slot. The key had at most gets Gets, and at least gets - inherited.
type count struct {
	key             Key
	gets, inherited uint64
}

func (w *window) add(key Key, gets uint64) {
	i, ok := w.index[key]
	if !ok {
		i = w.slotFor(Key{strings.Clone(key.Group), strings.Clone(key.Key)}) // the caller may reuse its memory
	}
	w.slots[i].gets += gets
}

// slotFor gives a slot to a key that has none.
func (w *window) slotFor(key Key) int {
	if w.index == nil {
		w.index = make(map[Key]int)
	}
	i := len(w.slots)
	if i < TopSlots {
		w.slots = append(w.slots, count{key: key})
	} else {
		i = w.fewest()
		delete(w.index, w.slots[i].key)
		w.slots[i] = count{key, w.slots[i].gets, w.slots[i].gets}
	}
	w.index[key] = i
	return i
}

func (w *window) fewest() int {
	fewest := 0
	for i := range w.slots {
		if w.slots[i].gets < w.slots[fewest].gets {
			fewest = i
		}
	}
	return fewest
}
