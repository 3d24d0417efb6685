package simulation_test

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// shortWait is for how long a load has waited at least if it is refused: see GroupConfig.MaxLoads.
const shortWait = 100 * time.Millisecond

// slots tells when the Loaders of a group ran on each member, and did not wait for a Get.
type slots struct {
	mu   sync.Mutex
	used map[*member][]span // guarded by mu
}

// span is a time. Both of its ends belong to it.
type span struct{ from, until time.Duration }

func (s *slots) take(m *member, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used == nil {
		s.used = make(map[*member][]span)
	}
	s.used[m] = append(s.used[m], span{now, ongoing})
}

// free ends any span that goes on, because only their number counts.
func (s *slots) free(m *member, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, used := range slices.Backward(s.used[m]) {
		if used.until == ongoing {
			s.used[m][i].until = now
			return
		}
	}
}

// taken returns how many slots of a member were taken at a moment.
func (s *slots) taken(m *member, at time.Duration) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, used := range s.used[m] {
		if used.from <= at && at <= used.until {
			n++
		}
	}
	return n
}

// lookEvery is the resolution of wereFull.
const lookEvery = shortWait / 10

// wereFull reports whether some member had so many slots taken for a while, within a time.
func (s *slots) wereFull(most int, lasted, from, until time.Duration) bool {
	looks := int(lasted / lookEvery)
	s.mu.Lock()
	members := slices.Collect(maps.Keys(s.used))
	s.mu.Unlock()
	return slices.ContainsFunc(members, func(m *member) bool {
		full := 0
		for at := until; at >= from && full < looks; at -= lookEvery {
			if full++; s.taken(m, at) < most {
				full = 0
			}
		}
		return full == looks
	})
}
