package snapshot

import (
	"slices"
	"time"
)

// withheldFor is for how long after a group was made its keys are not taken for absent while the
// restore waits for other members. These may never return, and mayHave is also true for one in
// eight keys that were never saved, so it is much shorter than the default of MaxAge.
const withheldFor = time.Minute

// Withholds reports whether a key may be in a file of this member that is likely to be restored
// soon.
func (g *Group) Withholds(key string) bool {
	if !g.MayHave(key) {
		return false
	}
	rs := g.restores.Load()
	isStoring := rs != nil && slices.ContainsFunc(rs.all, func(r *restore) bool { return r.allAreIn.Load() })
	return isStoring || time.Since(g.Tenure.Opened()) < withheldFor
}
