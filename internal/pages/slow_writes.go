package pages

import (
	"cmp"
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/internal/hook"
)

// SlowWrites tells of the writes that have lately waited long for one member, as hook.SlowWrites
// does.
type SlowWrites struct {
	Member         string  `json:"member"`
	Count          int     `json:"count"`
	LongestSeconds float64 `json:"longest_seconds"`
	AgeSeconds     float64 `json:"age_seconds"` // since the last wait ended
	Reason         string  `json:"reason"`      // of the last wait
}

func slowWrites(waits []hook.SlowWrites) (all []SlowWrites) {
	for _, w := range waits {
		all = append(all, SlowWrites{
			Member: w.Member, Count: w.Count, LongestSeconds: w.Longest.Seconds(),
			AgeSeconds: secondsSince(w.Last), Reason: w.Reason,
		})
	}
	return all
}

// slowWritesOf adds up the waits on all members. The member that was waited for last comes first.
func slowWritesOf(members []MemberStats) []SlowWrites {
	sums := map[string]SlowWrites{}
	for _, m := range members {
		if m.Stats == nil {
			continue
		}
		for _, w := range m.Stats.SlowWrites {
			sum, ok := sums[w.Member]
			if !ok || w.AgeSeconds < sum.AgeSeconds {
				sum.Member, sum.AgeSeconds, sum.Reason = w.Member, w.AgeSeconds, w.Reason
			}
			sum.Count += w.Count
			sum.LongestSeconds = max(sum.LongestSeconds, w.LongestSeconds)
			sums[w.Member] = sum
		}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b SlowWrites) int {
		return cmp.Or(cmp.Compare(a.AgeSeconds, b.AgeSeconds), cmp.Compare(a.Member, b.Member))
	})
}
