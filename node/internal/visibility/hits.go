package visibility

import (
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// SampleHit looks a key up again, for a hit that the Meter has sampled. If the entry is a copy, its
// owner will hear of the hit.
func (s *Store) SampleHit(key string) {
	if e, _ := s.Peek(key); nearcache.IsCopy(&e) {
		s.Near.ReportHit(nearcache.Tag(e.Tag), key)
	}
}
