package authority

import (
	"maps"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// silent has the members that were excluded without evidence of their death, and are not back.
type silent struct {
	mu    sync.Mutex           // guards since; no other lock is taken under it
	since map[string]time.Time // by name
}

func (s *silent) note(from, to *view.View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if to.Silent {
		if s.since == nil {
			s.since = make(map[string]time.Time)
		}
		for _, m := range from.Members {
			s.since[m.Name] = time.Now()
		}
	}
	for _, m := range to.Members {
		delete(s.since, m.Name)
	}
	s.expireLocked()
}

func (s *silent) expireLocked() {
	maps.DeleteFunc(s.since, func(_ string, since time.Time) bool { return time.Since(since) >= peers.LostFor })
}

func (s *silent) forget(name string) (wasListed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, wasListed = s.since[name]
	delete(s.since, name)
	return wasListed
}

// MayBeOutlived reports whether a member that was excluded in the last peers.LostFor may still run.
// If all others stop, it may see them exit, found a cluster, and accept writes.
func (n *Node) MayBeOutlived() bool {
	s := &n.silent
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireLocked()
	return len(s.since) > 0
}
