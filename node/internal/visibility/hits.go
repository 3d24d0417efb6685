package visibility

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// CountHit counts a hit for the statistics, and looks at a sample of them more closely.
func (s *Store) CountHit(from keystate.Source, key string) {
	if s.Meter.Hit(from) {
		s.SampleHit(from, key)
	}
}

// SampleHit times a hit and counts its key, for all the hits that it stands for. It looks the key
// up a second time and times that, because to read the clock before every hit would take longer
// than the hit.
func (s *Store) SampleHit(from keystate.Source, key string) {
	started := time.Now()
	e, _ := s.Peek(key)
	s.Meter.SampleHit(from, key, time.Since(started))
	if nearcache.IsCopy(&e) {
		s.Near.ReportHit(nearcache.Tag(e.Tag), key)
	}
}
