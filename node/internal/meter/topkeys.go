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

	// TopWindow is the length of a counting window. Results include the previous window, so they
	// are not empty when a new window begins.
	TopWindow = 5 * time.Minute
)

// Key identifies a key by its group and name.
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
	began time.Time  // when the current window began
	now   window
	last  window
}

// Add adds gets to the count of key. To avoid blocking, it drops the sample if the lock is held. A
// nil TopKeys counts nothing.
func (c *TopKeys) Add(key Key, gets uint64) {
	if c == nil || !c.mu.TryLock() {
		return
	}
	defer c.mu.Unlock()
	c.turnLocked(time.Now())
	c.now.add(key, gets)
}

// Top returns up to limit of the most requested keys, in descending order of Gets, and the period
// that the counts cover.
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

// turnLocked begins a new window if the current one has expired.
func (c *TopKeys) turnLocked(now time.Time) {
	switch age := now.Sub(c.began); {
	case age < TopWindow:
	case age < 2*TopWindow:
		c.last, c.now, c.began = c.now, window{}, c.began.Add(TopWindow)
	default: // the first Get ever, or the first one after a long time
		c.last, c.now, c.began = window{}, window{}, now
	}
}

// window implements the Space-Saving algorithm (Metwally et al., ICDT 2005). A new key replaces the
// key with the fewest Gets, and inherits its count. So a frequent key cannot be missed.
type window struct {
	slots []count
	index map[Key]int // each key's position in slots
}

// count is a slot. The key's true count is between the values of gets - inherited and gets.
type count struct {
	key             Key
	gets, inherited uint64
}

func (w *window) add(key Key, gets uint64) {
	i, ok := w.index[key]
	if !ok {
		// Clone the strings, because the caller may reuse their memory.
		i = w.slotFor(Key{strings.Clone(key.Group), strings.Clone(key.Key)})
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
