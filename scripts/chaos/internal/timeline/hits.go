package timeline

import "time"

// HitWindow is the time over which a hit ratio is taken.
const HitWindow = time.Second

// lookup is a Get of a key that should be cached. Its times are relative to the timeline's start.
type lookup struct {
	start, end  time.Duration
	served, hit bool
}

// AddLookup records a Get of a key that should be cached, which has ended now. A hit is a Get that
// was served without a load.
func (t *Timeline) AddLookup(began time.Time, served, loaded bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lookups = append(t.lookups, lookup{start: began.Sub(t.start), end: t.Now(), served: served, hit: served && !loaded})
}

// HitRatios returns the hit ratio of each whole HitWindow between two times. A lookup counts in the
// window in which it began. A window without lookups has the ratio 0.
func (t *Timeline) HitRatios(from, to time.Duration) []float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	windows := int(max(0, to-from) / HitWindow)
	hits, lookups := make([]int, windows), make([]int, windows)
	for _, l := range t.lookups {
		if i := int((l.start - from) / HitWindow); l.start >= from && i < windows {
			lookups[i]++
			if l.hit {
				hits[i]++
			}
		}
	}
	ratios := make([]float64, windows)
	for i := range ratios {
		ratios[i] = float64(hits[i]) / float64(max(1, lookups[i]))
	}
	return ratios
}

// Answers returns how many lookups were served in each HitWindow from a time on, and how many of
// them needed a load. A lookup counts in the window in which it ended.
func (t *Timeline) Answers(from time.Duration, windows int) (all, loaded []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all, loaded = make([]int, windows), make([]int, windows)
	for _, l := range t.lookups {
		if i := int((l.end - from) / HitWindow); l.served && l.start >= from && i < windows {
			all[i]++
			if !l.hit {
				loaded[i]++
			}
		}
	}
	return all, loaded
}

// Recovery returns the time after which no ratio of HitRatios is below least. If the last one is
// below it, that is the time of all windows.
func Recovery(ratios []float64, least float64) time.Duration {
	good := len(ratios)
	for good > 0 && ratios[good-1] >= least {
		good--
	}
	return time.Duration(good) * HitWindow
}
