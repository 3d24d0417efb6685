package flight

import "time"

// received has the keys of which copies have come while this node hands over its own. Two members
// whose rings differ may give a key to each other. Then neither may drop it. The shard's lock
// guards it.
type received struct {
	keys map[uint64]struct{} // by hash; nil unless this node is handing over
}

func (r *received) note(hash uint64) {
	if r.keys != nil {
		r.keys[hash] = struct{}{}
	}
}

// BeginHandoff begins to remember which copies come. Call EndHandoff after the last Demote.
func (t *Table) BeginHandoff() {
	t.eachShard(func(s *shard) { s.received.keys = make(map[uint64]struct{}) })
}

// EndHandoff forgets which copies have come.
func (t *Table) EndHandoff() {
	t.eachShard(func(s *shard) { s.received.keys = nil })
}

func (t *Table) eachShard(do func(*shard)) {
	for i := range t.shards {
		s := t.shard(uint64(i))
		s.mu.Lock()
		do(s)
		s.mu.Unlock()
	}
}

// Demote makes an entry that other members hold now the first to be evicted here, and shortens its
// life to ttl. It does nothing if a copy of the key has come since BeginHandoff.
func (t *Table) Demote(hash uint64, key string, version uint64, ttl time.Duration) {
	s := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, back := s.received.keys[hash]; back {
		return
	}
	if held, ok := t.cfg.Store.Get(key); ok && held.Version == version {
		t.cfg.Store.Demote(key, ttl)
	}
}
