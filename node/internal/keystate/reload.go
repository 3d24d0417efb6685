package keystate

import "time"

const (
	// reloadTTL is how long a member reuses the result of a reload, unless the key is written.
	reloadTTL = time.Second

	// The results of a group take about 1/reloadsDivisor of its MaxBytes, but a shard may always
	// have minReloadBytes. Further ones are not remembered, so their keys are loaded for each
	// reader.
	reloadsDivisor = 8
	minReloadBytes = 16 << 10

	// reloadBytes is what a result and its timer take besides the key and the value.
	reloadBytes = 320
)

// reloads has the results of reloading keys whose values a reader could not decode. They stay for
// reloadTTL. A write of a key removes its result, and a flight that began before the write leaves
// none. The shard's lock guards it.
type reloads struct {
	byKey map[string]*Result
	bytes int64
}

func reloadSize(key string, r *Result) int64 { return int64(reloadBytes + len(key) + len(r.Data)) }

// resultBytes returns how much memory a shard may take for the results of loads.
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

// noteReloadLocked remembers the outcome of a reload.
func (t *Table) noteReloadLocked(s *shard, f *Flight, out *Outcome) {
	m := &s.reloads
	key := f.key
	r := &Result{out.Answer, out.Err}
	m.remove(key)
	switch {
	case f.unstorable || t.cfg.MemberState.StoresNothing():
		return // writes may not be reaching this member
	case m.bytes >= t.resultBytes():
		return
	case m.byKey == nil:
		m.byKey = make(map[string]*Result)
	}
	m.byKey[key] = r
	m.bytes = m.bytes + reloadSize(key, r)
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
