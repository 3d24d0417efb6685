package invalidation

import (
	"slices"
	"sort"

	"github.com/rs/zerolog"
)

// An invalidation that finds no room, or has spent half of its time in a queue, is widened: it is
// replaced by the invalidation of a prefix that covers it and all others that were widened. That
// costs hits, but one write then ends any number of invalidations.

// widen makes an invalidation pending that covers r.
func (g *Retries) widen(r *retry) (*retry, error) {
	wider := g.retryOfPrefix(g.pending.widen(r.key))
	wider.lane.widened = true
	pending, err := g.add(wider)
	if pending == wider && g.logLines.Sample(zerolog.WarnLevel) {
		g.log.Warn().Str("group", g.writes.Entries.Name).Str("prefix", g.writes.Entries.Keys.ForLog(wider.key)).
			Msg("too many pending invalidations; invalidating all keys with their common prefix instead")
	}
	return pending, err
}

// widen returns the longest common prefix of key and all keys that were widened since the table was
// empty. It only gets shorter, so few widened invalidations are pending at a time.
func (t *table) widen(key string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.widest != nil {
		key = commonPrefix(*t.widest, key)
	}
	t.widest = &key
	return key
}

// Cover returns up to most prefixes that cover the given keys, and few others. It sorts keys, which
// must not be empty.
func Cover(keys []string, most int) (prefixes []string) {
	slices.Sort(keys)
	for open := [][]string{keys}; len(open) > 0; open = open[1:] { // the short prefixes come first
		prefix := commonPrefix(open[0][0], open[0][len(open[0])-1])
		parts := splitAfter(open[0], len(prefix))
		if len(parts) > 1 && len(prefixes)+len(open)-1+len(parts) <= most {
			open = append(open, parts...)
		} else {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

// splitAfter splits sorted keys by their byte after a common prefix. It returns nothing if that
// prefix is one of the keys.
func splitAfter(keys []string, prefixLength int) (parts [][]string) {
	for len(keys) > 0 && len(keys[0]) > prefixLength {
		next := keys[0][prefixLength]
		end := sort.Search(len(keys), func(i int) bool { return keys[i][prefixLength] != next })
		parts, keys = append(parts, keys[:end]), keys[end:]
	}
	return parts
}

func commonPrefix(a, b string) string {
	length := 0
	for length < min(len(a), len(b)) && a[length] == b[length] {
		length++
	}
	return a[:length]
}
