package keystate

import "time"

const (
	// reloadTTL is how long a member reuses the result of a reload, unless the key is written.
	reloadTTL = time.Second

	// A group's reload results use about 1/reloadsDivisor of its MaxBytes, but each shard may use
	// minReloadBytes. Results beyond that limit are not kept, so each reader reloads their keys.
	reloadsDivisor = 8
	minReloadBytes = 16 << 10

	// reloadBytes is the memory overhead of a result and its timer, besides the key and the value.
	reloadBytes = 320
)

// reloads has the results of reloading keys whose values a reader could not decode. They stay for
// reloadTTL. A write of a key removes its result, and the result of a flight that began before the
// write is not recorded. The shard's lock guards it.
type reloads struct {
	byKey map[string]*Result
	bytes int64
}

func reloadSize(key string, r *Result) int64 { return int64(reloadBytes + len(key) + len(r.Data)) }

// resultBytes returns a shard's memory limit for reload results and, separately, for failures.
func (t *Table) resultBytes() int64 {
	return max(t.cfg.Cache.MaxBytes()/reloadsDivisor/shards, minReloadBytes)
}

func (m *reloads) remove(key string) {
	if r := m.byKey[key]; r != nil {
		m.bytes -= reloadSize(key, r)
		delete(m.byKey, key)
	}
}

// Reloaded returns the result of a key's reload within reloadTTL. It is nil if there was none, if
// the key was written since, or if there was no room for the result.
func (ls *Loads) Reloaded(hash uint64, key string) *Result {
	s := ls.table.lockShard(hash)
	defer s.mu.Unlock()
	return s.reloads.byKey[key]
}

func (t *Table) noteReloadLocked(s *shard, f *Flight, out *Outcome) {
	m := &s.reloads
	key := f.key
	r := &Result{out.Answer, out.Err}
	m.remove(key)
	switch {
	case f.unstorable || !t.cfg.Authority.Serves():
		return // writes may not be reaching this member
	case m.bytes >= t.resultBytes():
		return
	case m.byKey == nil:
		m.byKey = make(map[string]*Result)
	}
	m.byKey[key] = r
	m.bytes += reloadSize(key, r)
	lasts := reloadTTL
	if f.lagsUntil != nil {
		lasts = min(lasts, time.Until(*f.lagsUntil))
	}
	time.AfterFunc(lasts, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if m.byKey[key] == r {
			m.remove(key)
		}
	})
}
