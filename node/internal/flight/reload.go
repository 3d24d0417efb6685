package flight

import "time"

const (
	// reloadPause is how long a node waits before it loads a key again a second time. Until then,
	// it answers with the result of the first time. A write of the key ends the wait.
	reloadPause = time.Second

	// maxReloads limits the results that a shard remembers. While there are as many, no other keys
	// are loaded again.
	maxReloads = 64
)

// Result is the outcome of a Get.
type Result struct {
	Answer
	Err error
}

// reloads has the results of loading keys again, because a reader could not decode their values.
// They stay for reloadPause. A write of a key removes its result, and a flight that began before
// the write leaves none. The shard's lock guards it.
type reloads map[string]*Result

// Reloaded returns the result of loading a key again a moment ago. It is nil if that was not done,
// or if the key was written since. may reports whether the key may be loaded again now.
func (t *Table) Reloaded(hash uint64, key string) (last *Result, may bool) {
	s := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	last = s.reloads[key]
	return last, last == nil && len(s.reloads) < maxReloads
}

// noteReloadLocked remembers the outcome of a flight that has loaded a key again.
func (t *Table) noteReloadLocked(s *shard, f *Flight, out *Outcome) {
	if f.unstorable || t.cfg.StoresNothing() {
		return // no write may have reached this node
	}
	if s.reloads == nil {
		s.reloads = make(reloads)
	}
	key, r := f.key, &Result{out.Answer, out.Err}
	s.reloads[key] = r
	lasts := reloadPause
	if f.lagsUntil != nil {
		lasts = min(lasts, time.Until(*f.lagsUntil))
	}
	time.AfterFunc(lasts, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.reloads[key] == r {
			delete(s.reloads, key)
		}
	})
}
