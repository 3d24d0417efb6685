package removal

import (
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/querykey"
)

// A removal that finds no room, or has spent half of its time in a queue, is widened: it is
// replaced by the removal of a prefix that covers it and all others that were widened. That costs
// hits, but one write then ends any number of removals.

// widen makes a removal pending that covers r.
func (g *Group) widen(r *removal) (*removal, error) {
	wider := g.prefixRemoval(g.pending.widen(r.key))
	wider.lane.widened = true
	pending, err := g.add(wider)
	if pending == wider && g.logLines.Sample(zerolog.WarnLevel) {
		g.log.Warn().Str("group", g.writes.Cache.Name).Str("prefix", querykey.Path(wider.key)).
			Msg("too many invalidations are pending, so all keys with their common prefix are invalidated")
	}
	return pending, err
}

// widen returns the longest prefix of a key and of all that were widened since the table was empty.
// It only gets shorter, so few widened removals are pending at a time.
func (t *table) widen(key string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.widest != nil {
		key = CommonPrefix(*t.widest, key)
	}
	t.widest = &key
	return key
}

// CommonPrefix returns the longest prefix of two keys.
func CommonPrefix(a, b string) string {
	length := 0
	for length < min(len(a), len(b)) && a[length] == b[length] {
		length++
	}
	return a[:length]
}
