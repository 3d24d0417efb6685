package pages

import (
	"sync"

	"github.com/p2pcache/p2pcache/node"
)

// maxScrapedStats is how many results of Node.Stats the running scrapes may keep in memory. Each
// takes 1.5 to 4 kB per group.
const maxScrapedStats = 3

// scrapedStats hands out the counters for scrapes. Above maxScrapedStats, scrapes share the newest
// ones. So slow clients neither use up memory nor make others wait, and no counter seems to
// decrease. scrapeTimeout limits how old shared counters get.
type scrapedStats struct {
	read func() node.Stats

	mu     sync.Mutex   // guards following, and sharedStats.readers
	inUse  int          // number of sharedStats that have readers
	newest *sharedStats // nil unless inUse is maxScrapedStats
}

// sharedStats is one result of Node.Stats.
type sharedStats struct {
	get     func() node.Stats
	readers int
}

// acquire returns counters that the caller must release, and whether another scrape had them first.
func (s *scrapedStats) acquire() (stats *sharedStats, isShared bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest != nil {
		s.newest.readers++
		return s.newest, true
	}
	stats = &sharedStats{get: sync.OnceValue(s.read), readers: 1}
	s.inUse++
	if s.inUse == maxScrapedStats {
		s.newest = stats
	}
	return stats, false
}

func (s *scrapedStats) release(stats *sharedStats) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats.readers--
	if stats.readers == 0 {
		s.inUse--
		s.newest = nil
	}
}
